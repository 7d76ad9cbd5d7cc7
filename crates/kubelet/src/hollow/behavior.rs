//! The annotations that make a simulated pod slow, crash or exit.

use std::time::Duration;

use api::core::v1::Pod;

const PREFIX: &str = "hollow.oxikube.io/";

#[derive(Default)]
pub struct Behavior {
    /// From admission to the first container's start.
    pub starts_after: Option<Duration>,
    /// From a container's start to the success of its readiness probe.
    pub ready_after: Option<Duration>,
    pub runs_for: Option<Duration>,
    pub exit_code: Option<i32>,
    /// A message for each annotation that has no effect.
    pub warnings: Vec<String>,
}

impl Behavior {
    pub fn of(pod: &Pod) -> Self {
        let mut behavior = Self::default();
        for (key, text) in pod.metadata.annotations.iter().flatten() {
            if let Some(Err(cause)) = key.strip_prefix(PREFIX).map(|name| behavior.set(pod, name, text)) {
                behavior.warnings.push(format!("Ignoring annotation {key}: {cause}"));
            }
        }
        behavior
    }

    fn set(&mut self, pod: &Pod, name: &str, text: &str) -> Result<(), &'static str> {
        let duration = || base::duration::parse(text).map(Some).map_err(|_| "expected a duration, such as 30s");
        let has_probe = crate::pod::regular_containers(pod).iter().any(|container| container.readiness_probe.is_some());
        match name {
            "starts-after" => self.starts_after = duration()?,
            "ready-after" if has_probe => self.ready_after = duration()?,
            "ready-after" => return Err("no container has a readiness probe"),
            "runs-for" => self.runs_for = duration()?,
            "exit-code" => self.exit_code = Some(text.parse().map_err(|_| "expected an integer")?),
            _ => return Err("expected starts-after, ready-after, runs-for or exit-code"),
        }
        Ok(())
    }
}
