//! `tracing`: a span for each pod sync, garbage collection and request that is sampled, with a child span for each CRI call.

use serve::traces::{Context, HEADER, Kind, Span, Tracer};
use tokio::net::TcpStream;
use tonic::metadata::MetadataMap;

use crate::options::Settings;

tokio::task_local! {
    static CURRENT: Option<(Tracer, Context)>;
}

pub struct Traces(Option<Tracer>);

impl Traces {
    pub fn start(settings: &Settings, tasks: &base::Tasks) -> Self {
        // `Options::resolve` has refused an invalid configuration.
        let Some(Ok((tracer, exporter))) = settings.config.tracing.as_ref().map(|config| config.build()) else { return Self(None) };
        let collector = exporter.collector.clone();
        let dial: wire::Dial = Box::new(move || {
            let collector = collector.clone();
            Box::pin(async move { Ok(Box::new(TcpStream::connect(collector).await?) as wire::Stream) })
        });
        tasks.spawn("traces", exporter.run(dial, vec![("service.name", "kubelet".into()), ("host.name", settings.node_name.clone())]));
        Self(Some(tracer))
    }

    pub fn root(&self, kind: Kind, name: &str) -> Active {
        Active(
            self.0.as_ref().and_then(|tracer| tracer.sample().map(|own| Box::new((tracer.clone(), Span::begin(own, kind, name.into()))))),
        )
    }
}

/// A span that ends when this is dropped, so also on cancellation. Empty if it is not sampled.
pub struct Active(Option<Box<(Tracer, Span)>>);

impl Active {
    /// A child of the current span. The metadata lets the server continue the trace.
    pub fn grpc_call(path: &str, metadata: &mut MetadataMap) -> Self {
        let Ok(Some((tracer, parent))) = CURRENT.try_with(Clone::clone) else { return Self(None) };
        let mut span = Span::begin(parent.child(), Kind::Client, path.trim_start_matches('/').into());
        span.parent = Some(parent);
        if let Ok(value) = span.own.to_header().parse() {
            metadata.insert(HEADER, value);
        }
        Self(Some(Box::new((tracer, span))))
    }

    pub fn describe(&mut self, change: impl FnOnce(&mut Span)) {
        if let Some(active) = &mut self.0 {
            change(&mut active.1);
        }
    }

    /// Makes this the current span while `work` runs.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.0.as_deref().map(|(tracer, span)| (tracer.clone(), span.own)), work)
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        if let Some(active) = self.0.take() {
            active.0.record(active.1);
        }
    }
}
