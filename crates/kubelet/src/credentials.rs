//! Plugins that know the logins of registries: programs that are asked before an image is pulled (pkg/credentialprovider/plugin). What they answer is kept
//! for as long as they say.

mod config;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::Instant;

use crate::image_access::Grant;
use crate::objects::Objects;
use crate::pod::keyring::{Keyring, Login, covers, repository};
use crate::pod::{described, namespace, spec};
use crate::volumes::tokens::Tokens;
use config::{Provider, TokenAttributes};

/// How long a plugin may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// What is read of a plugin's answer, and of what it says when it fails.
const LONGEST: u64 = 1 << 20;
/// The life that is asked for of a token for a plugin, in seconds: a TokenRequest's default.
const TOKEN_SECONDS: i64 = 3600;

/// What a plugin says, in all versions of the protocol.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    cache_key_type: String,
    #[serde(default, deserialize_with = "config::duration")]
    cache_duration: Option<Duration>,
    #[serde(default)]
    auth: Option<BTreeMap<String, Auth>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Auth {
    username: String,
    password: String,
}

/// The service account that an answer is for, where a plugin is told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Account {
    namespace: String,
    name: String,
    uid: String,
    annotations: BTreeMap<String, String>,
    token: String,
}

/// By registry, or part of one.
type Logins = Vec<(String, Login)>;
type Answer = Result<Arc<Logins>, String>;
type Key = (String, Account);

struct Plugin {
    provider: Provider,
    program: PathBuf,
    kept: Mutex<HashMap<Key, (Arc<Logins>, Instant)>>,
    /// Pods that want the same at the same time wait for one answer.
    asked: Mutex<HashMap<Key, WeakShared<BoxFuture<'static, Answer>>>>,
}

/// All plugins, in the order of their configuration.
#[derive(Clone, Default)]
pub struct Plugins(Vec<Arc<Plugin>>);

impl fmt::Debug for Plugins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|plugin| &plugin.program)).finish()
    }
}

impl Plugins {
    /// Those that the flags name; the error says what is wrong with them.
    pub fn load(config: Option<&Path>, folder: Option<&Path>, with_tokens: bool) -> Result<Self, String> {
        let (config, folder) = match (config, folder) {
            (None, None) => return Ok(Self::default()),
            (None, _) => return Err("--image-credential-provider-config: credential provider config path is empty".into()),
            (_, None) => return Err("--image-credential-provider-bin-dir: plugin binary directory is not given".into()),
            (Some(config), Some(folder)) => (config, folder),
        };
        if !folder.is_dir() {
            return Err(format!("--image-credential-provider-bin-dir: plugin binary directory {} did not exist", folder.display()));
        }
        let providers = config::read(config, with_tokens).map_err(|cause| format!("--image-credential-provider-config: {cause}"))?;
        providers.into_iter().map(|provider| Plugin::new(provider, folder).map(Arc::new)).collect::<Result<_, _>>().map(Self)
    }

    /// The logins that plugins have for an image, the most specific first. One that fails is reported and left out: the registry may not ask for a login.
    pub async fn logins(&self, pod: &Pod, image: &str, (objects, tokens): (&Objects, &Tokens)) -> Vec<Login> {
        let repository = repository(image);
        let mut keyring = Keyring::default();
        for plugin in self.0.iter().filter(|plugin| plugin.provider.match_images.iter().any(|place| covers(place, &repository))) {
            let account = match &plugin.provider.token_attributes {
                Some(attributes) => account(pod, attributes, objects, tokens).await,
                None => Ok(Some(Account::default())),
            };
            let answer = match account {
                Ok(None) => continue,
                Ok(Some(account)) => plugin.logins(&repository, account).await,
                Err(cause) => Err(cause),
            };
            match answer {
                Ok(logins) => logins.iter().for_each(|(place, login)| keyring.put(place, login.clone())),
                Err(cause) => {
                    let (pod, plugin) = (described(pod), &plugin.provider.name);
                    tracing::warn!(pod, plugin, image = repository, cause, "a credential provider plugin returned no credentials");
                }
            }
        }
        keyring.logins(image)
    }
}

/// What a plugin is told of the pod's account; none if this plugin is not for such pods.
async fn account(pod: &Pod, attributes: &TokenAttributes, objects: &Objects, tokens: &Tokens) -> Result<Option<Account>, String> {
    let Some(name) = spec(pod).service_account_name.clone().filter(|name| !name.is_empty()) else {
        // Static pods have none.
        return Ok((attributes.require_service_account == Some(false)).then(Account::default));
    };
    let found = objects.service_account(namespace(pod), &name).await.map_err(|error| error.to_string())?;
    let Some(annotations) = config::annotations(attributes, &found.metadata.annotations.unwrap_or_default()) else { return Ok(None) };
    let token = tokens.get(pod, &attributes.service_account_token_audience, TOKEN_SECONDS).await.map_err(|error| error.to_string())?;
    Ok(Some(Account { namespace: namespace(pod).into(), name, uid: found.metadata.uid.unwrap_or_default(), annotations, token }))
}

impl Plugin {
    fn new(provider: Provider, folder: &Path) -> Result<Self, String> {
        use std::os::unix::fs::PermissionsExt;
        let program = folder.join(&provider.name);
        let shown = program.display();
        match std::fs::metadata(&program) {
            Ok(file) if file.is_file() && file.permissions().mode() & 0o111 != 0 => {}
            Ok(_) => return Err(format!("error inspecting binary executable {shown}: permission denied")),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(format!("plugin binary executable {shown} did not exist"));
            }
            Err(error) => return Err(format!("error inspecting binary executable {shown}: {error}")),
        }
        Ok(Self { provider, program, kept: Mutex::default(), asked: Mutex::default() })
    }

    /// What an answer is kept under: the account, and its token only if the answer ends with it.
    fn key(&self, place: &str, account: &Account) -> Key {
        let by_token = self.provider.token_attributes.as_ref().is_some_and(TokenAttributes::is_by_token);
        let token = if by_token { account.token.clone() } else { String::new() };
        (place.to_owned(), Account { token, ..account.clone() })
    }

    async fn logins(self: &Arc<Self>, image: &str, account: Account) -> Answer {
        if let Some(kept) = self.kept(image, &account) {
            return Ok(kept);
        }
        let key = (image.to_owned(), account);
        let answer = {
            let mut asked = self.asked.lock();
            asked.retain(|_, answer| answer.upgrade().is_some());
            asked.get(&key).and_then(WeakShared::upgrade).unwrap_or_else(|| {
                let (this, (image, account)) = (self.clone(), key.clone());
                let answer = async move { this.ask(&image, &account).await }.boxed().shared();
                asked.extend(answer.downgrade().map(|answer| (key, answer)));
                answer
            })
        };
        answer.await
    }

    fn kept(&self, image: &str, account: &Account) -> Option<Arc<Logins>> {
        let now = base::clock::monotonic();
        let mut kept = self.kept.lock();
        kept.retain(|_, (_, end)| *end > now);
        [image, registry(image), ""].iter().find_map(|place| Some(kept.get(&self.key(place, account))?.0.clone()))
    }

    async fn ask(&self, image: &str, account: &Account) -> Answer {
        let response = self.call(image, account).await?;
        let place = match response.cache_key_type.as_str() {
            "Image" => image,
            "Registry" => registry(image),
            "Global" => "",
            other => return Err(self.wrong(&format!("it did not return a valid cacheKeyType: {other:?}"))),
        };
        let logins = response.auth.unwrap_or_default().into_iter();
        let source = || if account.uid.is_empty() { Grant::Node } else { Grant::ServiceAccount(account.uid.clone()) };
        let logins = Arc::new(
            logins.map(|(place, Auth { username, password })| (place, Login { username, password, source: source() })).collect::<Logins>(),
        );
        let life = response.cache_duration.or(self.provider.default_cache_duration).unwrap_or_default();
        if !life.is_zero() {
            self.kept.lock().insert(self.key(place, account), (logins.clone(), base::clock::monotonic() + life));
        }
        Ok(logins)
    }

    fn wrong(&self, cause: &str) -> String {
        format!("credential provider plugin {}: {cause}", self.provider.name)
    }

    async fn call(&self, image: &str, account: &Account) -> Result<Response, String> {
        let wanted = &self.provider.api_version;
        let mut request = json!({"kind": "CredentialProviderRequest", "apiVersion": wanted, "image": image});
        if self.provider.token_attributes.is_some() {
            request["serviceAccountToken"] = account.token.as_str().into();
            request["serviceAccountAnnotations"] = json!(account.annotations);
        }
        let failed = |cause: String| format!("error execing credential provider plugin {} for image {image}: {cause}", self.provider.name);
        let run = tokio::time::timeout(PATIENCE, self.run(request.to_string().into_bytes())).await;
        let (status, answer, said) =
            run.map_err(|_| failed("context deadline exceeded".into()))?.map_err(|error| failed(error.to_string()))?;
        if !status.success() {
            return Err(failed(format!("{status}: {}", String::from_utf8_lossy(&said).trim())));
        }
        // What is wrong with it is not told: it may hold a password.
        let response: Response =
            serde_json::from_slice(&answer).map_err(|_| self.wrong("error decoding credential provider plugin response from stdout"))?;
        if response.api_version != *wanted {
            let got = response.api_version;
            return Err(
                self.wrong(&format!("the response's apiVersion did not match expected apiVersion:{wanted}, actual apiVersion:{got}"))
            );
        }
        if response.kind != "CredentialProviderResponse" {
            return Err(self.wrong(&format!("failed to decode CredentialProviderResponse, unexpected Kind: {:?}", response.kind)));
        }
        Ok(response)
    }

    /// How it ended, what it answered, what it complained of.
    async fn run(&self, request: Vec<u8>) -> std::io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
        let variables = self.provider.env.iter().map(|variable| (&variable.name, &variable.value));
        let mut command = Command::new(&self.program);
        command.args(&self.provider.args).envs(variables).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (input, output, complaints) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let tell = async move {
            if let Some(mut input) = input {
                // It may answer without having read.
                drop(input.write_all(&request).await);
            }
        };
        let ((), output, complaints, status) = tokio::join!(tell, whole(output), whole(complaints), child.wait());
        Ok((status?, output?, complaints?))
    }
}

async fn whole(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut out = Vec::new();
    if let Some(stream) = stream {
        stream.take(LONGEST).read_to_end(&mut out).await?;
    }
    Ok(out)
}

/// The host of an image, with its port.
fn registry(image: &str) -> &str {
    image.split('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests;
