//! Certificates of pods: the kubelet makes the key, asks a signer by a PodCertificateRequest, and asks again when it is time (KEP-4317,
//! pkg/kubelet/podcertificate). A certificate is the pod's until the pod is gone; its key never leaves the node.

use std::collections::HashMap;
use std::time::Duration;

use api::ByteString;
use api::certificates::v1beta1::{PodCertificateRequest, PodCertificateRequestSpec};
use api::core::v1::{Pod, PodCertificateProjection, ServiceAccount};
use api::meta::v1::{ObjectMeta, OwnerReference};
use client::Api;
use jiff::Timestamp;
use kube::api::PostParams;
use parking_lot::Mutex;

use crate::context::Context;
use crate::objects::api_text;
use crate::pod::{name, namespace, spec, uid};

/// A signer mostly answers at once. One that takes longer is looked for at the next sync of the pod.
const LOOKS: usize = 10;
const BETWEEN: Duration = Duration::from_millis(500);
/// A pod that waits for its volumes is synced every few seconds, and must not create a request each time.
const AFTER_REFUSAL: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, PartialEq)]
pub struct Credentials {
    pub key: String,
    pub chain: String,
}

struct Held {
    credentials: Credentials,
    refresh: Timestamp,
}

/// A request that nobody has answered yet, and the key that it is for.
#[derive(Clone)]
struct Asked {
    request: String,
    key: String,
}

#[derive(Default)]
struct State {
    held: Option<Held>,
    asked: Option<Asked>,
    /// The signer's last refusal, and when it came.
    refused: Option<(String, tokio::time::Instant)>,
}

/// By pod and by what the volume asks for.
#[derive(Default)]
pub struct Certificates(Mutex<HashMap<(String, String), State>>);

/// What became of a request.
#[derive(Debug, PartialEq)]
enum Answer {
    Waits,
    Issued { chain: String, refresh: Timestamp },
    Refused(String),
}

fn answer(request: &PodCertificateRequest) -> Answer {
    let Some(status) = &request.status else { return Answer::Waits };
    let is = |kind: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == kind && condition.status == "True");
    if let Some(refusal) = is("Denied").or_else(|| is("Failed")) {
        let name = request.metadata.name.as_deref().unwrap_or_default();
        let what = refusal.type_.to_lowercase();
        return Answer::Refused(format!("PodCertificateRequest {name:?} was {what}: {}: {}", refusal.reason, refusal.message));
    }
    match (&status.certificate_chain, is("Issued")) {
        (Some(chain), Some(_)) => {
            let refresh = status.begin_refresh_at.as_ref().or(status.not_after.as_ref()).map_or(Timestamp::MAX, |time| time.0);
            Answer::Issued { chain: chain.clone(), refresh }
        }
        _ => Answer::Waits,
    }
}

impl Certificates {
    pub fn forget(&self, pod_uid: &str) {
        self.0.lock().retain(|(pod, _), _| pod != pod_uid);
    }

    fn with<T>(&self, of: &(String, String), then: impl FnOnce(&mut State) -> T) -> T {
        then(self.0.lock().entry(of.clone()).or_default())
    }

    /// The old certificate serves while a new one is being signed.
    pub async fn get(&self, context: &Context, pod: &Pod, source: &PodCertificateProjection) -> Result<Credentials, String> {
        let of = (uid(pod).to_owned(), format!("{source:?}"));
        let old = self.with(&of, |state| state.held.as_ref().map(|held| (held.credentials.clone(), held.refresh)));
        match old {
            Some((credentials, refresh)) if base::clock::now() < refresh => Ok(credentials),
            Some((credentials, _)) => Ok(self.renew(context, pod, source, &of, 1).await.unwrap_or_else(|cause| {
                tracing::warn!(pod = crate::pod::described(pod), cause, "cannot renew a pod's certificate yet");
                credentials
            })),
            None => self.renew(context, pod, source, &of, LOOKS).await,
        }
    }

    async fn renew(
        &self,
        context: &Context,
        pod: &Pod,
        source: &PodCertificateProjection,
        of: &(String, String),
        looks: usize,
    ) -> Result<Credentials, String> {
        if let Some((cause, _)) = self.with(of, |state| state.refused.clone()).filter(|(_, at)| at.elapsed() < AFTER_REFUSAL) {
            return Err(cause);
        }
        let api = Api::<PodCertificateRequest>::namespaced(context.client.clone(), namespace(pod));
        let asked = match self.with(of, |state| state.asked.clone()) {
            Some(asked) => asked,
            None => {
                let asked = ask(context, pod, source, &api).await?;
                self.with(of, |state| state.asked = Some(asked.clone()));
                asked
            }
        };
        for look in 0..looks {
            if look > 0 {
                tokio::time::sleep(BETWEEN).await;
            }
            let seen = api.get_opt(&asked.request).await.map_err(|error| api_text(&error))?;
            match seen.as_ref().map(answer) {
                Some(Answer::Waits) => {}
                Some(Answer::Issued { chain, refresh }) => {
                    let credentials = Credentials { key: asked.key, chain };
                    let held = Held { credentials: credentials.clone(), refresh };
                    self.with(of, |state| *state = State { held: Some(held), ..State::default() });
                    return Ok(credentials);
                }
                refused => {
                    self.with(of, |state| state.asked = None);
                    return Err(match refused {
                        Some(Answer::Refused(cause)) => {
                            self.with(of, |state| state.refused = Some((cause.clone(), base::clock::monotonic())));
                            cause
                        }
                        _ => format!("PodCertificateRequest {:?} was deleted before it was answered", asked.request),
                    });
                }
            }
        }
        Err(format!("PodCertificateRequest {:?} waits for the signer {}", asked.request, source.signer_name))
    }
}

async fn ask(context: &Context, pod: &Pod, source: &PodCertificateProjection, api: &Api<PodCertificateRequest>) -> Result<Asked, String> {
    if !context.includes(crate::changes::CERTIFICATE_REQUESTS_USE_PKCS10) {
        return Err("podCertificate volumes need Kubernetes 1.36 or newer".into());
    }
    let key_type = source.key_type.clone();
    let key = crate::run_blocking(move || pki::PrivateKey::generate_as(&key_type)).await.map_err(|error| error.to_string())?;
    let account = spec(pod).service_account_name.clone().unwrap_or_else(|| "default".into());
    let accounts = Api::<ServiceAccount>::namespaced(context.client.clone(), namespace(pod));
    let found = accounts.get(&account).await.map_err(|error| api_text(&error))?;
    let node = context.node.get(None, &context.settings.node_name).ok_or("the node is not registered yet")?;
    let owner =
        OwnerReference { api_version: "v1".into(), kind: "Pod".into(), name: name(pod).into(), uid: uid(pod).into(), ..Default::default() };
    let request = PodCertificateRequest {
        metadata: ObjectMeta {
            generate_name: Some("req-".into()),
            namespace: Some(namespace(pod).to_owned()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: PodCertificateRequestSpec {
            signer_name: source.signer_name.clone(),
            pod_name: name(pod).to_owned(),
            pod_uid: uid(pod).to_owned(),
            service_account_name: account,
            service_account_uid: found.metadata.uid.unwrap_or_default(),
            node_name: context.settings.node_name.clone(),
            node_uid: node.metadata.uid.clone().unwrap_or_default(),
            max_expiration_seconds: source.max_expiration_seconds,
            stub_pkc_s10_request: ByteString(pki::request::stub(&key).map_err(|error| error.to_string())?),
            unverified_user_annotations: source.user_annotations.clone(),
            ..PodCertificateRequestSpec::default()
        },
        status: None,
    };
    let made = api.create(&PostParams::default(), &request).await;
    let made = made.map_err(|error| format!("failed to create a PodCertificateRequest: {}", api_text(&error)))?;
    Ok(Asked { request: made.metadata.name.unwrap_or_default(), key: key.to_pkcs8_pem() })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn what_a_signer_says() {
        let check = |status: Value, wanted: Answer| {
            let request = json!({"metadata": {"name": "r"}, "spec": {"nodeName": "", "nodeUID": "", "podName": "", "podUID": "",
                "serviceAccountName": "", "serviceAccountUID": "", "signerName": "", "stubPKCS10Request": ""}, "status": status});
            assert_eq!(answer(&serde_json::from_value(request).unwrap()), wanted);
        };
        let condition = |kind: &str| json!([{"type": kind, "status": "True", "reason": "R", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        check(json!({}), Answer::Waits);
        check(json!({"conditions": condition("Denied")}), Answer::Refused("PodCertificateRequest \"r\" was denied: R: m".into()));
        let refresh: Timestamp = "2026-01-02T00:00:00Z".parse().unwrap();
        check(
            json!({"conditions": condition("Issued"), "certificateChain": "c", "beginRefreshAt": refresh.to_string()}),
            Answer::Issued { chain: "c".into(), refresh },
        );
    }
}
