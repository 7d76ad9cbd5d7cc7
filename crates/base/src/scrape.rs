//! Pages of metrics in the one format that upstream's components serve and every scraper reads.

mod family;

use std::fmt::Write;

pub use family::{Family, Kind, Labels, labels};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Makes it of OpenMetrics, where a counter's family has not the name of its samples: readers of the older format would not know that it is one.
pub fn plain(open_metrics: &str) -> String {
    let mut out = String::with_capacity(open_metrics.len());
    let mut help = "";
    // Writing to a String cannot fail.
    for line in open_metrics.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map_or("", |(_, text)| text);
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let (ending, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };
            _ = write!(out, "# HELP {name}{ending} {help}\n# TYPE {name}{ending} {kind}\n");
            help = "";
        } else if !line.starts_with('#') {
            _ = writeln!(out, "{line}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_named_as_their_samples() {
        let open = "# HELP a Help of a.\n# TYPE a counter\na_total{x=\"# y\"} 1\n# HELP b_seconds Of b.\n# TYPE b_seconds histogram\n\
            # UNIT b_seconds seconds\nb_seconds_count 1\n# EOF\n";
        let expected = "# HELP a_total Help of a.\n# TYPE a_total counter\na_total{x=\"# y\"} 1\n# HELP b_seconds Of b.\n\
            # TYPE b_seconds histogram\nb_seconds_count 1\n";
        assert_eq!(plain(open), expected);
    }
}
