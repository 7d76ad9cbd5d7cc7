//! The audit log: who did what, as far as the policy wants it kept (apiserver/pkg/audit). The pipeline tells what happens to a request; this module
//! writes it down. Must not know kinds.

mod backend;
mod event;
mod file;
mod metrics;
mod options;
mod policy;
mod trail;
mod webhook;

use std::path::Path;
use std::sync::Arc;

pub use event::Outcome;
pub use metrics::AuditMetrics;
pub use options::AuditOptions;
pub use policy::Stage;
pub use trail::Trail;

use self::backend::{Backend, Form, Sink, Stream};
use self::file::{Keeping, LogFile};
use self::options::Format;
use self::policy::Policy;
use self::webhook::Webhook;
use crate::callouts::{Callouts, Named};
use crate::options::file as config;

/// The header of requests and answers that names the events of a request.
pub const AUDIT_ID: &str = "audit-id";

pub struct Audit {
    policy: Policy,
    backends: Vec<Backend>,
    pub meters: AuditMetrics,
}

impl Audit {
    /// What the flags ask for; `None`: nothing is written down.
    pub fn new(options: &AuditOptions, callouts: &Callouts, meters: AuditMetrics) -> Result<Option<Arc<Self>>, String> {
        let (log, webhook) = (options.log.delivery()?, options.webhook.delivery()?);
        let log_path = options.audit_log_path.as_deref().filter(|path| !path.as_os_str().is_empty());
        let webhook_file = options.audit_webhook_config_file.as_deref().filter(|path| !path.as_os_str().is_empty());
        let Some(policy) = options.audit_policy_file.as_deref().filter(|path| !path.as_os_str().is_empty()) else {
            if log_path.is_some() || webhook_file.is_some() {
                tracing::warn!("no request is audited, as there is no --audit-policy-file");
            }
            return Ok(None);
        };
        let policy = read(policy)?;
        let mut backends = Vec::new();
        if let Some(path) = log_path {
            let form = if options.audit_log_format == Format::Json { Form::Line } else { Form::Text };
            backends.push(Backend::new("log", form, log, sink(options, path)?, meters.errors_of("log")));
        }
        if let Some(path) = webhook_file {
            let server = Named::of_file(path, callouts).map_err(|error| format!("--audit-webhook-config-file: {error}"))?;
            let sink = Webhook { server, backoff: options.audit_webhook_initial_backoff };
            backends.push(Backend::new("webhook", Form::Item, webhook, Arc::new(sink), meters.errors_of("webhook")));
        }
        Ok((!backends.is_empty()).then(|| Arc::new(Self { policy, backends, meters })))
    }

    pub fn start(&self, tasks: &base::Tasks) {
        self.backends.iter().for_each(|backend| backend.start(tasks));
    }

    /// Waits until everything is written.
    pub async fn flush(&self) {
        futures::future::join_all(self.backends.iter().map(Backend::flush)).await;
    }
}

fn read(path: &Path) -> Result<Policy, String> {
    let flag = "--audit-policy-file";
    let said = config::load(flag, path, "Policy", &["audit.k8s.io/v1"])?;
    Policy::read(said).map_err(|error| format!("{flag}: {}: {error}", path.display()))
}

fn sink(options: &AuditOptions, path: &Path) -> Result<Arc<dyn Sink>, String> {
    if path == Path::new("-") {
        return Ok(Arc::new(Stream(None)));
    }
    let keeping =
        Keeping::new(options.audit_log_maxsize, options.audit_log_maxbackup, options.audit_log_maxage, options.audit_log_compress);
    LogFile::open(path, keeping)
        .map(|file| Arc::new(Stream(Some(Arc::new(file)))) as Arc<dyn Sink>)
        .map_err(|error| format!("--audit-log-path: {}: {error}", path.display()))
}
