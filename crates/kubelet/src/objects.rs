//! Reads the API objects that pods refer to: config maps, secrets, service-account tokens. Errors are worded as upstream's kubelet words them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret, ServiceAccount};
use api::node::v1::RuntimeClass;
use client::{Api, Client};
use kube::api::PostParams;
use parking_lot::Mutex;

use crate::pod;

/// An object could not be had.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{kind} {name:?} not found")]
    NotFound { kind: &'static str, name: String },
    #[error("failed to fetch {kind} {name:?}: {cause}")]
    Other { kind: &'static str, name: String, cause: String },
}

impl ObjectError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }
}

/// `kube`'s error as upstream prints a failed request.
pub fn api_text(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

pub fn has_reason(error: &kube::Error, reason: &str) -> bool {
    matches!(error, kube::Error::Api(status) if status.reason == reason)
}

fn failed(kind: &'static str, name: &str, error: &kube::Error) -> ObjectError {
    if has_reason(error, "NotFound") {
        return ObjectError::NotFound { kind, name: name.to_owned() };
    }
    ObjectError::Other { kind, name: name.to_owned(), cause: api_text(error) }
}

/// A token that ends at `expires`.
#[derive(Clone, Debug)]
pub struct Token {
    pub token: String,
    pub expires: jiff::Timestamp,
}

/// What an environment is taken from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    ConfigMap,
    Secret,
}

pub type Variables = BTreeMap<String, String>;

/// The server's last word on each holder, by the pod's UID and the holder's name.
type Answers = BTreeMap<(String, Holder, String), Result<Variables, ObjectError>>;

#[derive(Clone)]
pub struct Objects {
    client: Client,
    answers: Arc<Mutex<Answers>>,
}

impl Objects {
    pub fn new(client: Client) -> Self {
        Self { client, answers: Arc::default() }
    }

    /// While the server cannot tell, its last answer for this pod holds, also that there is none: containers must restart without it.
    pub async fn variables(&self, of: &Pod, holder: Holder, name: &str) -> Result<Variables, ObjectError> {
        let answer: Result<Variables, ObjectError> = match holder {
            Holder::ConfigMap => self.config_map(pod::namespace(of), name).await.map(|map| map.data.unwrap_or_default()),
            Holder::Secret => self.secret(pod::namespace(of), name).await.map(|secret| {
                secret.data.into_iter().flatten().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect()
            }),
        };
        let (key, mut answers) = ((pod::uid(of).to_owned(), holder, name.to_owned()), self.answers.lock());
        if matches!(answer, Err(ObjectError::Other { .. })) {
            return answers.get(&key).cloned().unwrap_or(answer);
        }
        answers.insert(key, answer.clone());
        answer
    }

    /// The pod starts no container any more.
    pub fn forget(&self, pod_uid: &str) {
        self.answers.lock().retain(|(uid, _, _), _| uid != pod_uid);
    }

    pub async fn config_map(&self, namespace: &str, name: &str) -> Result<ConfigMap, ObjectError> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), namespace);
        api.get(name).await.map_err(|error| failed("configmap", name, &error))
    }

    pub async fn secret(&self, namespace: &str, name: &str) -> Result<Secret, ObjectError> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        api.get(name).await.map_err(|error| failed("secret", name, &error))
    }

    pub async fn service_account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, ObjectError> {
        let api: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        api.get(name).await.map_err(|error| failed("serviceaccount", name, &error))
    }

    pub async fn claim(&self, namespace: &str, name: &str) -> Result<PersistentVolumeClaim, ObjectError> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        api.get(name).await.map_err(|error| failed("persistentvolumeclaim", name, &error))
    }

    pub async fn volume(&self, name: &str) -> Result<PersistentVolume, ObjectError> {
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        api.get(name).await.map_err(|error| failed("persistentvolume", name, &error))
    }

    pub async fn runtime_class(&self, name: &str) -> Result<RuntimeClass, ObjectError> {
        let api: Api<RuntimeClass> = Api::all(self.client.clone());
        api.get(name).await.map_err(|error| failed("RuntimeClass", name, &error))
    }

    /// A token of the service account, bound to the pod. `seconds` is what is asked for; the server may give less.
    pub async fn token(
        &self,
        namespace: &str,
        account: &str,
        pod: (&str, &str),
        audience: &str,
        seconds: i64,
    ) -> Result<Token, ObjectError> {
        let request = TokenRequest {
            spec: Some(TokenRequestSpec {
                audiences: Some(Some(audience.to_owned()).filter(|audience| !audience.is_empty()).into_iter().collect()),
                expiration_seconds: Some(seconds),
                attestations: None,
                bound_object_ref: Some(BoundObjectReference {
                    api_version: Some("v1".into()),
                    kind: Some("Pod".into()),
                    name: Some(pod.0.to_owned()),
                    uid: Some(pod.1.to_owned()),
                }),
            }),
            ..TokenRequest::default()
        };
        let api: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace);
        let answer = api.create_token_request(account, &PostParams::default(), &request).await;
        let answer = answer.map_err(|error| failed("token", account, &error))?;
        let given = answer.status.and_then(|status| Some((status.token?, status.expiration_timestamp?.0)));
        let (token, expires) = given.ok_or_else(|| ObjectError::Other {
            kind: "token",
            name: account.to_owned(),
            cause: "the server answered a TokenRequest without a token".into(),
        })?;
        Ok(Token { token, expires })
    }
}

#[cfg(test)]
mod tests {
    use client::script::{Script, status};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_environment_outlasts_the_server() {
        let codes = [200, 500, 500, 404, 500, 500];
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"k": "dg=="}});
        let script = Script::new(codes.map(|code| match code {
            200 => secret.to_string(),
            404 => status(code, "NotFound").to_string(),
            _ => status(code, "InternalError").to_string(),
        }));
        codes.into_iter().enumerate().for_each(|(index, code)| script.code(index, code));
        let objects = Objects::new(script.client());
        let ask = async |uid: &str| {
            let pod: Pod = serde_json::from_value(json!({"metadata": {"namespace": "n", "uid": uid}})).unwrap();
            objects.variables(&pod, Holder::Secret, "s").await.map(|found| found["k"].clone()).map_err(|error| error.is_not_found())
        };
        assert_eq!(ask("a").await.as_deref(), Ok("v"));
        assert_eq!(ask("a").await.as_deref(), Ok("v"));
        assert_eq!(ask("b").await, Err(false), "the copy is one pod's");
        assert_eq!(ask("a").await, Err(true));
        assert_eq!(ask("a").await, Err(true), "what was deleted does not come back");
        objects.forget("a");
        assert_eq!(ask("a").await, Err(false));
    }
}
