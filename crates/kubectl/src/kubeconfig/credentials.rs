//! What requests say of who sends them: a password, or a token from the kubeconfig, from a file or from a program, got anew when its time is over.

use std::io::IsTerminal;
use std::process::Stdio;

use anyhow::{Result, anyhow};
use base::clock;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::access::{Access, remove};
use crate::fields::Fields;
use crate::output::open_error;
use crate::parse;

/// How long what a file had is used. Kubelets renew the tokens of pods there.
const FILE_SECONDS: i64 = 60;

#[derive(Default)]
pub struct Credentials {
    user: Value,
    cluster: Value,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    header: Option<HeaderValue>,
    /// The first second in which it is of no use.
    until: i64,
}

impl Credentials {
    /// Takes from `access` what goes into headers, and leaves what connections need, with the certificate that a program gives.
    pub async fn take(access: &mut Access) -> Result<Self> {
        let credentials = Self { user: access.user.clone(), cluster: access.cluster.clone(), known: Mutex::default() };
        remove(&mut access.user, &["exec", "extensions", "password", "token", "tokenFile", "username"]);
        remove(&mut access.cluster, &["extensions"]);
        let status = credentials.renew(&mut *credentials.known.lock().await).await?;
        for (said, field) in [("clientCertificateData", "client-certificate-data"), ("clientKeyData", "client-key-data")] {
            if !status.text(said).is_empty() {
                access.user[field] = BASE64_STANDARD.encode(status.text(said)).into();
            }
        }
        Ok(credentials)
    }

    /// For `Authorization`.
    pub async fn header(&self) -> Result<Option<HeaderValue>> {
        let mut known = self.known.lock().await;
        if known.until <= clock::now().as_second() {
            self.renew(&mut known).await?;
        }
        Ok(known.header.clone())
    }

    /// The server has refused them: there may be newer ones.
    pub async fn forget(&self) {
        self.known.lock().await.until = 0;
    }

    /// Gives back what a program has said, if one was asked.
    async fn renew(&self, known: &mut Known) -> Result<Value> {
        let user = &self.user;
        let (mut token, mut until, mut status) = (user.text("token").to_owned(), i64::MAX, Value::Null);
        if let Some(path) = user["tokenFile"].as_str() {
            until = clock::now().as_second() + FILE_SECONDS;
            match std::fs::read_to_string(path) {
                Ok(text) => text.trim().clone_into(&mut token),
                Err(_) if known.header.is_some() => return Ok(status),
                Err(_) if !token.is_empty() => {}
                Err(error) => return Err(anyhow!("{}", open_error(path, &error))),
            }
        } else if user.has("exec") {
            status = self.ask().await.map_err(|error| anyhow!("Unable to connect to the server: getting credentials: {error}"))?;
            status.text("token").clone_into(&mut token);
            until = status.text("expirationTimestamp").parse().map_or(i64::MAX, jiff::Timestamp::as_second);
        }
        let text = if !token.is_empty() {
            Some(format!("Bearer {token}"))
        } else {
            user["username"].as_str().map(|name| format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{}", user.text("password")))))
        };
        let header = text.map(HeaderValue::try_from).transpose();
        let header =
            header.map_err(|_| anyhow!("Unable to connect to the server: net/http: invalid header field value for \"Authorization\""))?;
        *known = Known { header, until };
        Ok(status)
    }

    /// Runs the user's program. No error has its arguments, variables or output in it: they may be secret.
    async fn ask(&self) -> Result<Value> {
        let exec = &self.user["exec"];
        let (program, mode) = (exec.text("command"), exec.text("interactiveMode"));
        // What a pipe brings is the command's own input.
        let is_interactive = mode != "Never" && std::io::stdin().is_terminal();
        if mode == "Always" && !is_interactive {
            return Err(anyhow!("exec plugin cannot support interactive mode: standard input is not a terminal"));
        }
        let mut request = json!({"kind": "ExecCredential", "apiVersion": exec["apiVersion"], "spec": {"interactive": is_interactive}});
        if exec.on("provideClusterInfo") {
            request["spec"]["cluster"] = self.cluster_info()?;
        }
        let mut command = tokio::process::Command::new(program);
        command.args(exec.list("args").iter().map(|word| word.text("")));
        command.envs(exec.list("env").iter().map(|variable| (variable.text("name"), variable.text("value"))));
        command.env("KUBERNETES_EXEC_INFO", request.to_string());
        command.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() }).stdout(Stdio::piped());
        let child = command.spawn().map_err(|error| {
            if error.kind() != std::io::ErrorKind::NotFound || program.contains('/') {
                return anyhow!("exec: {}", open_error(program, &error).replacen("open", "fork/exec", 1));
            }
            let hint = exec.text("installHint");
            anyhow!(
                "exec: executable {program} not found\n\nIt looks like you are trying to use a client-go credential plugin that is not installed.\n\nTo \
                 learn more about this feature, consult the documentation available at:\n      \
                 https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins{}{hint}",
                if hint.is_empty() { "" } else { "\n\n" }
            )
        })?;
        let output = child.wait_with_output().await?;
        if !output.status.success() {
            return Err(anyhow!("exec: executable {program} failed with exit code {}", output.status.code().unwrap_or(-1)));
        }
        let answer = parse::one(&output.stdout).map_err(|error| anyhow!("decoding stdout: {error}"))?;
        let status = &answer["status"];
        if !status.is_object() {
            return Err(anyhow!("exec plugin didn't return a status field"));
        }
        match ["token", "clientCertificateData", "clientKeyData"].map(|field| !status.text(field).is_empty()) {
            [false, false, false] => Err(anyhow!("exec plugin didn't return a token or cert/key pair")),
            [_, certificate, key] if certificate != key => Err(anyhow!("exec plugin returned only certificate or key, not both")),
            _ => Ok(status.clone()),
        }
    }

    /// The cluster as programs are told of it.
    fn cluster_info(&self) -> Result<Value> {
        let mut info = self.cluster.clone();
        if let Some(path) = self.cluster["certificate-authority"].as_str().filter(|_| !info.has("certificate-authority-data")) {
            let content = std::fs::read(path).map_err(|error| anyhow!("{}", open_error(path, &error)))?;
            info["certificate-authority-data"] = BASE64_STANDARD.encode(content).into();
        }
        if let Some(own) = self.cluster.list("extensions").iter().find(|one| one["name"] == "client.authentication.k8s.io/exec") {
            info["config"] = own["extension"].clone();
        }
        remove(&mut info, &["certificate-authority", "extensions"]);
        Ok(info)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take(user: Value) -> Result<(Credentials, Value), String> {
        let mut access = Access { cluster: json!({"server": "https://a"}), user, namespace: String::new(), proxy: None };
        let credentials = Credentials::take(&mut access).await.map_err(|error| error.to_string())?;
        Ok((credentials, access.user))
    }

    async fn header(user: Value) -> Result<String, String> {
        Ok(take(user).await?.0.header().await.unwrap().unwrap().to_str().unwrap().to_owned())
    }

    fn program(script: &str) -> Value {
        json!({"exec": {"command": "sh", "args": ["-c", script], "interactiveMode": "Never", "provideClusterInfo": true,
            "env": [{"name": "WORD", "value": "secret"}]}})
    }

    #[tokio::test]
    async fn tokens_and_passwords() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "new\n").unwrap();
        assert_eq!(header(json!({"token": "old", "tokenFile": file.path()})).await.unwrap(), "Bearer new");
        assert_eq!(header(json!({"token": "old", "tokenFile": "/nonexistent"})).await.unwrap(), "Bearer old");
        assert_eq!(header(json!({"username": "a", "password": "b"})).await.unwrap(), "Basic YTpi");
        assert!(header(json!({"token": "a\n"})).await.unwrap_err().ends_with("invalid header field value for \"Authorization\""));
    }

    #[tokio::test]
    async fn a_program_is_asked_once_while_its_token_lasts() {
        for (seconds, wanted) in [(30, 1), (-1, 3)] {
            let runs = tempfile::NamedTempFile::new().unwrap();
            let end = clock::now() + jiff::SignedDuration::from_secs(seconds);
            let answer = json!({"status": {"token": "t", "expirationTimestamp": end.to_string(), "clientCertificateData": "c", "clientKeyData": "k"}});
            let script = format!("echo \"$KUBERNETES_EXEC_INFO\" >> {}; echo '{answer}'", runs.path().display());
            let (credentials, left) = take(program(&script)).await.unwrap();
            assert_eq!(left, json!({"client-certificate-data": "Yw==", "client-key-data": "aw=="}));
            for _ in 0..2 {
                assert_eq!(credentials.header().await.unwrap().unwrap(), "Bearer t");
            }
            let told = parse::values(&std::fs::read(&runs).unwrap());
            assert_eq!(told.len(), wanted);
            assert_eq!(told[0].as_ref().unwrap()["spec"], json!({"interactive": false, "cluster": {"server": "https://a"}}));
        }
    }

    #[tokio::test]
    async fn a_program_that_fails_gives_nothing_away() {
        let words = async |user| header(user).await.unwrap_err().replace("Unable to connect to the server: getting credentials: ", "");
        assert_eq!(words(program("echo $WORD; exit 3")).await, "exec: executable sh failed with exit code 3");
        assert_eq!(words(program("echo 'status: {}'")).await, "exec plugin didn't return a token or cert/key pair");
        assert!(words(json!({"exec": {"command": "no-such-program", "installHint": "Get it"}})).await.ends_with("plugins\n\nGet it"));
    }
}
