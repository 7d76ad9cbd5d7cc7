//! How full a volume is by its driver's word (csi_metrics.go): only the driver knows of a device, or of a quota on a share that many volumes have.

use std::sync::Arc;

use plugins::csi::volume_usage::Unit;
use plugins::csi::{NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse, VolumeCondition};
use tokio::runtime::Handle;
use tonic::transport::Channel;

use super::driver::call;
use crate::context::Context;
use crate::disks::Disk;
use crate::runtime::calls::{Call, ask};

impl Call for NodeGetVolumeStatsRequest {
    const PATH: &'static str = "/csi.v1.Node/NodeGetVolumeStats";
    type Answer = NodeGetVolumeStatsResponse;
}

/// Asks, and blocks its thread until the answer is there.
pub type Question = Arc<dyn Fn() -> Result<(Disk, Option<VolumeCondition>), String> + Send + Sync>;

/// Where a pod's volume is and how to ask about it; `None` where no driver can tell. Within a Tokio runtime.
pub fn question(context: &Context, pod_uid: &str, volume: &str) -> Option<(String, Question)> {
    let record = context.csi.published(pod_uid, volume)?;
    let channel = context.csi.driver(&record.driver).ok()?.usage?;
    let volume_path = context.settings.for_plugins(&record.target(&context.settings.root_dir, pod_uid));
    let request = NodeGetVolumeStatsRequest { volume_id: record.handle, volume_path: volume_path.clone() };
    Some((volume_path, of(channel, request, context.has(api::features::Gate::CSIVolumeHealth), context.tasks.clone())))
}

fn of(channel: Channel, request: NodeGetVolumeStatsRequest, with_health: bool, tasks: base::Tasks) -> Question {
    let runtime = Handle::current();
    Arc::new(move || {
        let (channel, request, (tell, told)) = (channel.clone(), request.clone(), std::sync::mpsc::channel());
        let _within = runtime.enter();
        tasks.spawn("volume-usage", async move { _ = tell.send(call(ask(&channel, request)).await) });
        let mut response = told.recv().map_err(|_| "the kubelet stops")??;
        match response.volume_condition.take().filter(|_| with_health) {
            // A broken volume may have a condition but no usage.
            Some(condition) => Ok((disk(&response).unwrap_or_default(), Some(condition))),
            None => Ok((disk(&response)?, None)),
        }
    })
}

fn disk(answer: &NodeGetVolumeStatsResponse) -> Result<Disk, String> {
    let of = |unit: Unit| {
        let usage = answer.usage.iter().find(|usage| usage.unit() == unit)?;
        Some([usage.total, usage.available, usage.used].map(|count| u64::try_from(count).unwrap_or(0)))
    };
    let [capacity, available, used] = of(Unit::Bytes).ok_or("the driver reported no byte usage")?;
    let [inodes, inodes_free, _] = of(Unit::Inodes).unwrap_or_default();
    Ok(Disk { device: 0, capacity, available, used, inodes, inodes_free })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use http_body::Frame;
    use http_body_util::{BodyExt, StreamBody};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;

    /// The messages as the specification numbers their fields.
    #[tokio::test]
    async fn a_driver_is_asked() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("csi.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let driver = hyper::service::service_fn(|request: http::Request<hyper::body::Incoming>| async {
            assert_eq!(request.uri().path(), "/csi.v1.Node/NodeGetVolumeStats");
            assert_eq!(&request.into_body().collect().await.unwrap().to_bytes()[5..], b"\x0a\x01h\x12\x02/p");
            let usage = [[0x0a, 8, 0x08, 1, 0x10, 9, 0x18, 8, 0x20, 2], [0x0a, 8, 0x08, 60, 0x10, 100, 0x18, 30, 0x20, 1]];
            let message = Bytes::from([&[0, 0, 0, 0, 27], usage.as_flattened(), b"\x12\x05\x08\x01\x12\x01m"].concat());
            let end = http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), http::HeaderValue::from(0))]);
            let frames = futures::stream::iter([Frame::data(message), Frame::trailers(end)].map(Ok::<_, Infallible>));
            http::Response::builder().header("content-type", "application/grpc").body(StreamBody::new(frames))
        });
        tokio::spawn(async move {
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(stream, driver).await
        });
        let request = NodeGetVolumeStatsRequest { volume_id: "h".into(), volume_path: "/p".into() };
        let channel = crate::runtime::cri::channel(socket);
        for with_health in [false, true] {
            let question = of(channel.clone(), request.clone(), with_health, base::Tasks::new());
            let told = crate::run_blocking(move || std::thread::spawn(move || question()).join().unwrap()).await;
            let usage = Disk { device: 0, capacity: 100, available: 60, used: 30, inodes: 9, inodes_free: 1 };
            assert_eq!(told, Ok((usage, with_health.then(|| VolumeCondition { abnormal: true, message: "m".into() }))));
        }
        assert!(disk(&NodeGetVolumeStatsResponse::default()).is_err());
    }
}
