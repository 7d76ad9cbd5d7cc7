//! Which path is answered by what.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use api::core::v1::Pod;
use api::features::Gate;
use codec::Codec;
use http::header::USER_AGENT;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;
use tokio::sync::mpsc;

use super::answers::{self, Body, text};
use super::counters::Groups;
use super::logs::{self, LogOptions};
use super::{attach, cadvisor, metrics, node_logs, stats, streaming};
use crate::changes::LOGS_CHECK_THE_METHOD;
use crate::context::Context;
use crate::node::info::system_info;
use crate::pod::worker::Shared;
use crate::pod::{find_container, name, sandbox_config};
use crate::pods::Workers;
use crate::run_blocking;
use crate::runtime::{ContainerRecord, RuntimePod, State};

pub struct Routes {
    context: Arc<Context>,
    workers: Workers,
    stats: stats::Stats,
    readings: Arc<attach::Readings>,
}

type Query = Vec<(String, String)>;

pub(super) fn parse_query(text: &str) -> Query {
    let decode = |part: &str| {
        let spaced = part.replace('+', " ");
        percent_decode(&spaced)
    };
    text.split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(k, v)| (decode(k), decode(v)))
        .collect()
}

pub(super) fn segments(path: &str) -> Vec<String> {
    path.split('/').filter(|part| !part.is_empty()).map(percent_decode).collect()
}

fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl Routes {
    pub fn new(context: Arc<Context>, workers: Workers) -> Self {
        let stats = stats::Stats::new(context.clone(), workers.clone());
        if context.has(Gate::CSIVolumeHealth) {
            context.tasks.spawn("volume-health", stats.clone().monitor_volume_health());
        }
        Self { context, workers, stats, readings: Arc::default() }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.context.tasks.spawn("connection", task);
    }

    pub async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let parts = segments(&path);
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let query = parse_query(request.uri().query().unwrap_or_default());
        let get = request.method() == Method::GET;
        if !self.context.settings.config.enable_debugging_handlers
            && !matches!(parts.first(), Some(&("healthz" | "metrics" | "stats" | "pods" | "lifecycle")))
        {
            return text(StatusCode::METHOD_NOT_ALLOWED, "Debug endpoints are disabled.");
        }
        if get && let Some(page) = self.context.settings.diagnostics.page(&path, request.headers(), &["/configz", "/healthz", "/metrics"]) {
            return page.map(BodyExt::boxed_unsync);
        }
        match parts.as_slice() {
            ["healthz", ..] if get => self.healthz(),
            ["pods"] if get => self.pods(false),
            ["runningpods"] if get => self.pods(true),
            ["configz"] if get => answers::json(&json!({"kubeletconfig": self.context.settings.effective})),
            ["images", rest @ ..] if request.method() == Method::POST => {
                super::images::serve(self.context.settings.image_receiver.as_deref(), rest, request).await
            }
            ["lifecycle", ..] if request.method() == Method::POST => {
                super::images::serve(self.context.settings.image_receiver.as_deref(), &parts, request).await
            }
            ["stats", "summary"] if get => self.summary().await,
            ["checkpoint", namespace, pod, container]
                if request.method() == Method::POST && self.context.has(Gate::ContainerCheckpoint) =>
            {
                super::checkpoint::serve(&self.context, self.workers.by_name(namespace, pod).as_deref(), container, &query).await
            }
            ["metrics"] if get => self.own_metrics(request.headers().clone()).await,
            ["metrics", which @ ..] if get => self.metrics(which).await,
            ["logs", ..] if !self.context.settings.config.enable_system_log_handler => {
                text(StatusCode::METHOD_NOT_ALLOWED, "logs endpoint is disabled.")
            }
            ["logs", rest @ ..] if get || request.method() == Method::POST => {
                node_logs::serve(rest.join("/"), &query, self.context.settings.config.enable_system_log_query).await
            }
            ["containerLogs", namespace, pod, container] if get => self.container_log(namespace, pod, container, &query),
            ["exec", namespace, pod, container] | ["exec", namespace, pod, _, container] => match self.running(namespace, pod, container) {
                Some((_, id)) => streaming::exec(&self.context.cri, &id, &query, request).await,
                None => container_not_found(container),
            },
            ["attach", namespace, pod, container] | ["attach", namespace, pod, _, container] => {
                self.attach(namespace, pod, container, &query, request).await
            }
            ["portForward", namespace, pod] | ["portForward", namespace, pod, _] => {
                let sandbox =
                    self.workers.by_name(namespace, pod).and_then(|shared| shared.runtime().ready_sandbox().map(|s| s.id.clone()));
                match sandbox {
                    Some(sandbox) => streaming::port_forward(&self.context.cri, &sandbox, &query, request).await,
                    None => text(StatusCode::NOT_FOUND, "pod does not exist"),
                }
            }
            ["run", namespace, pod, container] | ["run", namespace, pod, _, container] if request.method() == Method::POST => {
                self.run(namespace, pod, container, query, request).await
            }
            ["logs" | "containerLogs" | "pods" | "runningpods" | "stats" | "metrics", ..]
                if !get && self.context.includes(LOGS_CHECK_THE_METHOD) =>
            {
                text(StatusCode::METHOD_NOT_ALLOWED, "405: Method Not Allowed")
            }
            _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
    }

    pub fn healthz(&self) -> Response<Body> {
        match self.context.pleg.healthy() {
            Ok(()) => text(StatusCode::OK, "ok"),
            Err(cause) => text(StatusCode::INTERNAL_SERVER_ERROR, &format!("[-]pleg failed: {cause}\nhealthz check failed\n")),
        }
    }

    /// A PodList; of `running` ones only what the runtime holds.
    fn pods(&self, running: bool) -> Response<Body> {
        let shared = self.workers.all();
        let wanted = shared.iter().filter(|shared| !running || shared.runtime().has_running());
        let shown = wanted.map(|shared| {
            let mut pod = Pod::clone(&shared.pod());
            if let Some(status) = self.context.statuses.get(crate::pod::uid(&pod)) {
                pod.status = Some(status);
            }
            pod.encode_value()
        });
        answers::json(&json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": shown.collect::<Vec<_>>()}))
    }

    async fn summary(&self) -> Response<Body> {
        match self.stats.summary().await {
            Ok(summary) => answers::json(&summary),
            Err(cause) => text(StatusCode::INTERNAL_SERVER_ERROR, &cause),
        }
    }

    async fn own_metrics(&self, headers: http::HeaderMap) -> Response<Body> {
        let (context, workers, stats) = (self.context.clone(), self.workers.clone(), self.stats.clone());
        let page =
            move || context.settings.diagnostics.metrics(&headers, |out| out.add_text(&metrics::own(&context, &workers, &stats.claimed())));
        run_blocking(page).await.map(BodyExt::boxed_unsync)
    }

    async fn metrics(&self, which: &[&str]) -> Response<Body> {
        let body = match which {
            ["resource"] => {
                let summary = self.stats.resources().await;
                Ok(metrics::resource(summary.as_ref().map_err(String::as_str)))
            }
            ["cadvisor"] => match self.stats.resources_and_links().await {
                Ok(summary) => {
                    let context = self.context.clone();
                    Ok(run_blocking(move || {
                        let mut text = cadvisor::text(&summary, &Groups::default());
                        cadvisor::machine(
                            &system_info(context.cri.version(), &context.settings.features),
                            &context.machine.read(),
                            &mut text,
                        );
                        text
                    })
                    .await)
                }
                Err(cause) => Err(cause),
            },
            ["probes"] => Ok(metrics::probes(&self.context)),
            ["slis"] => Ok(metrics::health(self.context.pleg.healthy().is_ok())),
            _ => return text(StatusCode::NOT_FOUND, "404 page not found\n"),
        };
        match body {
            Ok(body) => answers::metrics(body),
            Err(cause) => text(StatusCode::INTERNAL_SERVER_ERROR, &cause),
        }
    }

    fn running(&self, namespace: &str, pod: &str, container: &str) -> Option<(Arc<Shared>, String)> {
        let shared = self.workers.by_name(namespace, pod)?;
        let id = shared.runtime().container(container).filter(|record| record.is_running())?.id.clone();
        Some((shared, id))
    }

    async fn attach(&self, namespace: &str, pod_name: &str, container: &str, query: &Query, request: Request<Incoming>) -> Response<Body> {
        let Some(shared) = self.workers.by_name(namespace, pod_name) else { return container_not_found(container) };
        let (pod, runtime) = (shared.pod(), shared.runtime());
        let Some(record) = runtime.container(container) else { return container_not_found(container) };
        let age = base::clock::unix_ms().saturating_sub(record.started_ns / 1_000_000);
        let young = record.started_ns > 0 && u128::try_from(age).is_ok_and(|age| age < attach::YOUNG.as_millis());
        // One that has just ended is still heard: its client may have come before anybody knew of the end.
        match find_container(&pod, container) {
            Some((spec, ..)) if young && matches!(record.state, State::Running | State::Exited) => {
                let agent = request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
                let target = attach::Target {
                    cri: self.context.cri.clone(),
                    id: record.id.clone(),
                    log: self.log_path(&pod, record),
                    read: self.readings.take(&record.id, agent),
                    tty: spec.tty.unwrap_or(false),
                    stdin_once: spec.stdin_once.unwrap_or(false),
                };
                attach::attach(target, query, request).await
            }
            _ if record.is_running() => streaming::attach(&self.context.cri, &record.id, query, request).await,
            _ => container_not_found(container),
        }
    }

    fn log_path(&self, pod: &Pod, record: &ContainerRecord) -> PathBuf {
        match record.log_path.is_empty() {
            false => record.log_path.clone().into(),
            true => sandbox_config::log_directory(&self.context.settings.config.pod_logs_dir, pod)
                .join(format!("{}/{}.log", record.name, record.restart_count)),
        }
    }

    fn container_log(&self, namespace: &str, pod_name: &str, container: &str, query: &Query) -> Response<Body> {
        let options = match LogOptions::parse(query, base::clock::now()) {
            Ok(options) => options,
            Err(cause) => return text(StatusCode::UNPROCESSABLE_ENTITY, &cause),
        };
        let Some(shared) = self.workers.by_name(namespace, pod_name) else {
            return text(StatusCode::NOT_FOUND, &format!("pod {pod_name:?} does not exist\n"));
        };
        let pod = shared.pod();
        if find_container(&pod, container).is_none() {
            return text(StatusCode::NOT_FOUND, &format!("container {container:?} not found in pod {pod_name:?}\n"));
        }
        let runtime = shared.runtime();
        let record = match self.log_record(&pod, &runtime, container, options.previous) {
            Ok(record) => record,
            Err(cause) => return text(StatusCode::BAD_REQUEST, &cause),
        };
        let path = self.log_path(&pod, &record);
        let (id, is_whole, readings) = (record.id.clone(), options == LogOptions::default(), self.readings.clone());
        let (send, receive) = mpsc::channel(16);
        self.spawn(async move {
            let is_running = || shared.runtime().containers.iter().any(|record| record.id == id && record.is_running());
            match logs::send(path, options, is_running, &send).await {
                // Before the client hears that this was all.
                Ok(place) if is_whole => readings.note(&id, place),
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "cannot read a container's log"),
            }
        });
        answers::stream(receive)
    }

    /// The start whose log is asked for (validateContainerLogStatus in pkg/kubelet/kubelet_pods.go).
    fn log_record(&self, pod: &Pod, runtime: &RuntimePod, container: &str, previous: bool) -> Result<ContainerRecord, String> {
        let status = self.context.statuses.get(crate::pod::uid(pod)).unwrap_or_default();
        let lists = [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
        let shown = lists.into_iter().flat_map(|list| list.iter().flatten()).find(|status| status.name == container);
        let waiting = shown.and_then(|status| status.state.as_ref()?.waiting.as_ref()?.reason.clone());
        let pod_name = name(pod);
        let newest = runtime.container(container);
        let Some(newest) = newest else {
            return Err(match waiting.as_deref() {
                _ if previous => format!("previous terminated container {container:?} in pod {pod_name:?} not found"),
                Some("ErrImagePull" | "ImagePullBackOff") => {
                    format!("container {container:?} in pod {pod_name:?} is waiting to start: trying and failing to pull image")
                }
                Some(reason) => format!("container {container:?} in pod {pod_name:?} is waiting to start: {reason}"),
                None => format!("container {container:?} in pod {pod_name:?} is not available"),
            });
        };
        if !previous {
            return Ok(newest.clone());
        }
        // One that is waiting for its restart is itself the previous one.
        let except = if newest.state == State::Exited && waiting.is_some() { "" } else { newest.id.as_str() };
        let last = runtime.last_exited(container, except);
        last.cloned().ok_or_else(|| format!("previous terminated container {container:?} in pod {pod_name:?} not found"))
    }

    async fn run(&self, namespace: &str, pod: &str, container: &str, query: Query, request: Request<Incoming>) -> Response<Body> {
        let Some((_, id)) = self.running(namespace, pod, container) else { return container_not_found(container) };
        let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let form = parse_query(&String::from_utf8_lossy(&body));
        let command = query.iter().chain(&form).filter(|(key, _)| key == "cmd").flat_map(|(_, value)| value.split(' ').map(str::to_owned));
        match self.context.cri.exec_sync(&id, command.collect(), std::time::Duration::ZERO).await {
            Ok(answer) => {
                let output = [answer.stdout, answer.stderr].concat();
                let status = if answer.exit_code == 0 { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
                text(status, &String::from_utf8_lossy(&output))
            }
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }
}

fn container_not_found(container: &str) -> Response<Body> {
    text(StatusCode::NOT_FOUND, &format!("container not found ({container:?})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_decoded() {
        let got = parse_query("command=a+b&command=c%26d&tty=1&x&bad=%zz%");
        let expected = [("command", "a b"), ("command", "c&d"), ("tty", "1"), ("x", ""), ("bad", "%zz%")];
        assert_eq!(got, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
}
