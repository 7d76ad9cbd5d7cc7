//! `POST /checkpoint/NAMESPACE/POD/CONTAINER`: has the runtime write an archive of a running container, which keeps running.

use std::error::Error;

use http::{Response, StatusCode};

use super::answers::{self, Body, text};
use crate::context::Context;
use crate::pod::worker::Shared;
use crate::pod::{api_now, find_container, name, namespace};
use crate::{files, run_blocking};

pub async fn serve(context: &Context, worker: Option<&Shared>, container: &str, query: &[(String, String)]) -> Response<Body> {
    let Some(worker) = worker else { return text(StatusCode::NOT_FOUND, "pod does not exist") };
    let pod = worker.pod();
    if find_container(&pod, container).is_none() {
        return text(StatusCode::NOT_FOUND, &format!("container {container} does not exist"));
    }
    let Ok(seconds) = query.iter().rfind(|(key, _)| key == "timeout").map_or(Ok(0), |(_, value)| value.parse()) else {
        return text(StatusCode::NOT_FOUND, "cannot parse value of timeout parameter");
    };
    match write(context, worker, container, seconds).await {
        Ok(location) => answers::json(&serde_json::json!({"items": [location]})),
        Err(cause) => {
            let message = format!("checkpointing of {}/{}/{container} failed ({cause})", namespace(&pod), name(&pod));
            text(StatusCode::INTERNAL_SERVER_ERROR, &message)
        }
    }
}

async fn write(context: &Context, worker: &Shared, container: &str, seconds: u32) -> Result<String, Box<dyn Error + Send + Sync>> {
    let (pod, runtime, directory) = (worker.pod(), worker.runtime(), context.settings.root_dir.join("checkpoints"));
    let record =
        runtime.container(container).filter(|record| record.is_running()).ok_or_else(|| format!("container {container} not found"))?;
    let location = format!("{}/checkpoint-{}_{}-{container}-{}.tar", directory.display(), name(&pod), namespace(&pod), api_now().0);
    // An archive has all of the container's memory, and so its secrets.
    run_blocking(move || files::ensure_dir(&directory, 0o700).and_then(|()| files::restrict(&directory, 0o700))).await?;
    context.cri.checkpoint_container(&record.id, location.clone(), seconds).await?;
    Ok(location)
}
