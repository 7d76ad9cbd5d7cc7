//! The webhooks that the configurations name now, ready to be matched and called. Made again when a configuration has changed.

use std::sync::Arc;
use std::time::Duration;

use api::admissionregistration::v1::{
    MutatingWebhook, MutatingWebhookConfiguration, RuleWithOperations, ValidatingWebhook, ValidatingWebhookConfiguration,
    WebhookClientConfig,
};
use api::features::Gate;
use http::HeaderValue;
use kinds::Kind;
use parking_lot::RwLock;

use crate::Objects;
use crate::admission::AdmissionRequest;
use crate::admission::manifests::Manifests;
use crate::admission::matching::{Selectors, is_exempt, is_review};
use crate::auth::Authorizer;
use crate::callouts::{Callouts, Destination, Logins, Peer, Remote, Trust};
use crate::policies::Conditions;

pub struct Hook {
    pub name: String,
    pub configuration: String,
    /// Whether it comes from a manifest file.
    is_static: bool,
    pub rules: Vec<RuleWithOperations>,
    pub takes_equivalent: bool,
    pub selectors: Result<Selectors, String>,
    pub conditions: Result<Conditions, String>,
    /// Whether a write goes on when the webhook does not answer.
    pub is_optional: bool,
    pub timeout: Duration,
    /// Whether it does nothing but answer when it is told of a dry run.
    pub takes_dry_runs: bool,
    /// Wants to be asked again after later changes.
    pub is_reinvoked: bool,
    /// Of AdmissionReview.
    pub version: &'static str,
    /// Why it cannot be called is only an error once it is to be.
    pub server: Result<Server, String>,
}

/// With the path and the `Authorization` header.
type Server = (Arc<Remote>, String, Option<HeaderValue>);

impl Hook {
    fn new(configuration: &str, hook: ValidatingWebhook, is_reinvoked: bool, callouts: &Callouts, logins: &Logins) -> Self {
        let selectors = Selectors::new(hook.namespace_selector.as_ref(), hook.object_selector.as_ref());
        let known = hook.admission_review_versions.iter().find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| known == version));
        Self {
            name: hook.name,
            configuration: configuration.to_owned(),
            is_static: false,
            rules: hook.rules.unwrap_or_default(),
            takes_equivalent: hook.match_policy.as_deref() != Some("Exact"),
            selectors: selectors.map_err(|error| error.to_string()),
            conditions: Conditions::compile(hook.match_conditions.as_deref().unwrap_or_default(), false),
            is_optional: hook.failure_policy.as_deref() == Some("Ignore"),
            timeout: Duration::from_secs(hook.timeout_seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(10)),
            takes_dry_runs: matches!(hook.side_effects.as_str(), "None" | "NoneOnDryRun"),
            is_reinvoked,
            version: known.unwrap_or("v1"),
            server: server(&hook.client_config, callouts, logins),
        }
    }
}

fn server(config: &WebhookClientConfig, callouts: &Callouts, logins: &Logins) -> Result<Server, String> {
    let (place, path) = match (&config.service, &config.url) {
        (Some(service), _) => {
            (Destination::of_service(&service.namespace, &service.name, service.port), service.path.clone().unwrap_or_default())
        }
        (None, Some(url)) => Destination::of_url(url)?,
        (None, None) => return Err("webhook configuration must have either service or URL".into()),
    };
    let trust = Trust::of(config.ca_bundle.as_ref().map(|bundle| bundle.0.as_slice()));
    let (identity, authorization) = logins.at(&place.authority())?;
    let remote = callouts.remote(&Peer { place, trust, identity }).map_err(|error| error.0)?;
    Ok((remote, path, authorization))
}

/// A kind of configuration.
pub trait Configuration: Kind {
    /// Its webhooks, each with whether it is asked again. What both kinds have is one type here.
    fn hooks(&self) -> Vec<(ValidatingWebhook, bool)>;
}

impl Configuration for ValidatingWebhookConfiguration {
    fn hooks(&self) -> Vec<(ValidatingWebhook, bool)> {
        self.webhooks.iter().flatten().map(|hook| (hook.clone(), false)).collect()
    }
}

impl Configuration for MutatingWebhookConfiguration {
    fn hooks(&self) -> Vec<(ValidatingWebhook, bool)> {
        let plain = |hook: MutatingWebhook| ValidatingWebhook {
            admission_review_versions: hook.admission_review_versions,
            client_config: hook.client_config,
            failure_policy: hook.failure_policy,
            match_conditions: hook.match_conditions,
            match_policy: hook.match_policy,
            name: hook.name,
            namespace_selector: hook.namespace_selector,
            object_selector: hook.object_selector,
            rules: hook.rules,
            side_effects: hook.side_effects,
            timeout_seconds: hook.timeout_seconds,
        };
        let is_reinvoked = |hook: &MutatingWebhook| hook.reinvocation_policy.as_deref() == Some("IfNeeded");
        self.webhooks.iter().flatten().map(|hook| (plain(hook.clone()), is_reinvoked(hook))).collect()
    }
}

pub struct Configured {
    pub objects: Objects,
    pub callouts: Arc<Callouts>,
    /// Whom match conditions may ask.
    pub authorizer: Arc<dyn Authorizer>,
    logins: Logins,
    manifests: Arc<Manifests>,
    /// With the revision of the configurations and the generation of the manifests that they are made of.
    made: RwLock<([i64; 2], Arc<[Hook]>)>,
}

impl Configured {
    pub fn new(manifests: Arc<Manifests>, callouts: Arc<Callouts>, authorizer: Arc<dyn Authorizer>, logins: Logins) -> Self {
        Self { objects: callouts.objects().clone(), callouts, authorizer, logins, manifests, made: RwLock::default() }
    }

    /// In the order of the configurations' names, as they are called. Static ones come first.
    pub fn hooks<C: Configuration>(&self) -> Arc<[Hook]> {
        let changed = [self.objects.changed::<C>(), self.manifests.generation()];
        {
            let made = self.made.read();
            if made.0 == changed {
                return made.1.clone();
            }
        }
        let mut all = self.objects.list::<C>(None);
        all.sort_by(|a, b| a.metadata().name.cmp(&b.metadata().name));
        let manifests = self.manifests.snapshot();
        let all =
            manifests.of::<C>().map(|configuration| (configuration, true)).chain(all.iter().map(|configuration| (&**configuration, false)));
        let hooks = all.flat_map(|(configuration, is_static)| {
            let name = configuration.metadata().name.as_deref().unwrap_or_default();
            configuration
                .hooks()
                .into_iter()
                .map(move |(hook, again)| Hook { is_static, ..Hook::new(name, hook, again, &self.callouts, &self.logins) })
        });
        // Those before hold their connections until here.
        let hooks: Arc<[Hook]> = hooks.collect();
        *self.made.write() = (changed, hooks.clone());
        hooks
    }
}

/// The webhooks that may see the request. Only static ones guard admission configurations: a wrong one can be fixed on disk.
pub fn applicable<'h>(hooks: &'h [Hook], request: &AdmissionRequest<'_>) -> &'h [Hook] {
    if is_review(request.info) && request.features.has(Gate::ExcludeAdmissionWebhookVirtualResources) {
        return &[];
    }
    if is_exempt(request.info) { &hooks[..hooks.partition_point(|hook| hook.is_static)] } else { hooks }
}
