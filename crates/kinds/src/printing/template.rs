//! The cells of a table row as bytes that stay valid while the object ages, so that the API server can cache them.

use jiff::{SignedDuration, Timestamp};

use super::human_duration;
use crate::{Object, Row};

/// Stands for the age. JSON text never contains this byte.
const AGE: u8 = 0;

/// The creation time in eight bytes, then the JSON array. `None`: a cell other than the age depends on the clock.
pub fn of(row: &dyn Row, object: &dyn Object) -> Option<Vec<u8>> {
    let created = object.meta().creation_timestamp.as_ref()?.0;
    // Cells use the clock only for durations. Each differs between these two times, and only one since the creation is exactly 60 s.
    let early = created.checked_add(SignedDuration::from_secs(60)).ok().filter(|early| early.as_second() < 1 << 36)?;
    let mut out = Vec::with_capacity(128);
    out.extend(created.as_second().to_le_bytes());
    out.push(b'[');
    for (at, (early, late)) in row.cells(object, early).into_iter().zip(row.cells(object, Timestamp::MAX)).enumerate() {
        out.extend((at > 0).then_some(b','));
        if early == late {
            serde_json::to_writer(&mut out, &early).ok()?;
        } else {
            out.extend((early == "60s").then_some([b'"', AGE, b'"'])?);
        }
    }
    out.push(b']');
    Some(out)
}

/// Appends the JSON array of the cells.
pub fn write(template: &[u8], now: Timestamp, out: &mut Vec<u8>) {
    let Some((created, cells)) = template.split_first_chunk() else { return };
    for (at, part) in cells.split(|byte| *byte == AGE).enumerate() {
        if at > 0 {
            out.extend_from_slice(human_duration(now.as_second() - i64::from_le_bytes(*created)).as_bytes());
        }
        out.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_template_gives_the_cells_at_any_time() {
        let created: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let seen = crate::fuzz::samples(|row, [value, _]| {
            let mut object = row.from_value(value).ok()?;
            object.meta_mut().creation_timestamp = Some(api::meta::v1::Time(created));
            let template = of(row, object.as_ref())?;
            for now in [-5, 0, 130, 90_000, 1 << 30].map(|seconds| created + SignedDuration::from_secs(seconds)) {
                let mut out = Vec::new();
                write(&template, now, &mut out);
                assert_eq!(String::from_utf8(out).unwrap(), json!(row.cells(object.as_ref(), now)).to_string());
            }
            Some(())
        });
        assert!(seen > 1000, "{seen}");
    }

    #[test]
    fn a_running_job_has_no_template() {
        let row = crate::find("batch", "v1", "jobs").unwrap();
        let job = json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "status": {"startTime": "2026-01-01T00:00:01Z"}});
        assert_eq!(of(row, row.from_value(&job).unwrap().as_ref()), None);
    }
}
