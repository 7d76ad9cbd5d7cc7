//! Converts the metrics that are collected as text to protobuf messages. It reads only what `base::scrape` writes.

use prometheus_client::encoding::prometheus_protobuf::prometheus_data_model::{
    Bucket, Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType,
};

pub fn families(text: &str) -> Option<Vec<MetricFamily>> {
    let (mut families, mut help) = (Vec::new(), "");
    for line in text.lines().filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ')?;
            let kind = match kind {
                "counter" => MetricType::Counter,
                "histogram" => MetricType::Histogram,
                _ => MetricType::Gauge,
            };
            families.push(MetricFamily {
                name: name.into(),
                help: std::mem::take(&mut help).into(),
                r#type: kind.into(),
                ..MetricFamily::default()
            });
        } else if !line.starts_with('#') {
            add_sample(families.last_mut()?, line)?;
        }
    }
    Some(families)
}

fn add_sample(family: &mut MetricFamily, line: &str) -> Option<()> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    let (mut label, rest) = labels(rest)?;
    let mut numbers = rest.split_whitespace();
    let value: f64 = numbers.next()?.parse().ok()?;
    let timestamp_ms = numbers.next().map_or(Ok(0), str::parse).ok()?;
    match family.r#type() {
        MetricType::Histogram => {
            let bound = label.iter().position(|pair| pair.name == "le").map(|index| label.remove(index).value);
            if family.metric.last().is_none_or(|last| last.label != label) {
                family.metric.push(Metric { label, timestamp_ms, ..Metric::default() });
            }
            let histogram = family.metric.last_mut()?.histogram.get_or_insert_default();
            match bound {
                Some(bound) => {
                    histogram.bucket.push(Bucket { upper_bound: bound.parse().ok()?, cumulative_count: value as u64, ..Bucket::default() })
                }
                None if name.ends_with("_sum") => histogram.sample_sum = value,
                None => histogram.sample_count = value as u64,
            }
        }
        MetricType::Counter => {
            family.metric.push(Metric { label, timestamp_ms, counter: Some(Counter { value, ..Counter::default() }), ..Metric::default() });
        }
        _ => family.metric.push(Metric { label, timestamp_ms, gauge: Some(Gauge { value }), ..Metric::default() }),
    }
    Some(())
}

/// Splits `{a="b"} 1` into the labels and what follows them.
fn labels(text: &str) -> Option<(Vec<LabelPair>, &str)> {
    let mut pairs = Vec::new();
    let Some(mut rest) = text.strip_prefix('{') else { return Some((pairs, text)) };
    while !rest.starts_with('}') {
        let (name, quoted) = rest.split_once("=\"")?;
        let (mut value, mut characters) = (String::new(), quoted.chars());
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => value.push(characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?),
                other => value.push(other),
            }
        }
        pairs.push(LabelPair { name: name.into(), value });
        rest = characters.as_str().trim_start_matches(',');
    }
    Some((pairs, rest.strip_prefix('}')?))
}

#[cfg(test)]
mod tests {
    use base::scrape::{self, Family, Kind};

    use super::*;

    #[test]
    fn samples_survive() {
        let mut text = Family::single("a_total", Kind::COUNTER, "Help.", &[("x", "\"} \\\n"), ("y", "")], 1.5);
        let mut family = Family::new("b", Kind::HISTOGRAM, "");
        for verb in ["GET", "PUT"] {
            family.add_histogram(&scrape::labels(&[("verb", verb)]), &[(0.5, 1)], 3, 4.5);
        }
        family.write(&mut text);
        let [a, b] = families(&text).unwrap().try_into().unwrap();
        assert_eq!((a.metric[0].label[0].value.as_str(), a.metric[0].counter.as_ref().unwrap().value), ("\"} \\\n", 1.5));
        let put = b.metric[1].histogram.as_ref().unwrap();
        assert_eq!((b.metric.len(), put.sample_count, put.sample_sum, put.bucket[1].upper_bound), (2, 3, 4.5, f64::INFINITY));
    }
}
