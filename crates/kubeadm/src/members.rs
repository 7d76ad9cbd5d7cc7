//! The members of a cluster's etcd, asked over its JSON gateway with the certificates of this machine (cmd/kubeadm/app/util/etcd).

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use api::core::v1::Pod;
use client::{Api, Client};
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::connection;
use crate::manifests::ETCD_URL;
use crate::root::Root;
use crate::text::say;

const PATIENCE: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// A learner starts within seconds of being added, unless its join was interrupted.
const LEARNER_START: Duration = Duration::from_secs(15);
const SETTLING: Duration = Duration::from_secs(60);

/// A member that answers.
pub struct Etcd(Client);

/// One of the members that pods of the control plane run.
pub async fn of_cluster(cluster: &Client, root: &Root, certificates: &str) -> Result<Etcd> {
    let (pods, started) = (Api::<Pod>::namespaced(cluster.clone(), "kube-system"), base::clock::monotonic());
    // The kubelet shows what it runs a moment after it runs: a machine may join right after `init`.
    let urls = loop {
        let found = pods.list(&ListParams::default().labels("component=etcd,tier=control-plane")).await?;
        let urls: Vec<String> = found.iter().filter_map(|pod| pod.metadata.annotations.as_ref()?.get(ETCD_URL).cloned()).collect();
        if !urls.is_empty() {
            break urls;
        }
        if started.elapsed() > PATIENCE {
            bail!("could not retrieve the list of etcd endpoints: no pod of kube-system has the annotation {ETCD_URL}");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    };
    among(&root.at(certificates), &urls).await
}

/// The first that answers. `certificates`: the folder that has `etcd/ca.crt`.
pub async fn among(certificates: &Path, urls: &[String]) -> Result<Etcd> {
    let mut last = anyhow::anyhow!("no member of etcd is known");
    for url in urls {
        let found = Etcd::connect(certificates, url).await?;
        match found.call("list", &json!({})).await {
            Ok(_) => return Ok(found),
            Err(error) => last = error.context(url.clone()),
        }
    }
    Err(last)
}

/// An HTTP client with this host's certificate from etcd's CA.
pub async fn client(certificates: &Path, url: &str) -> Result<Client> {
    let file = |name: &str| certificates.join("etcd").join(name).display().to_string();
    let cluster = json!({ "server": url, "certificate-authority": file("ca.crt") });
    let user = json!({ "client-certificate": file("healthcheck-client.crt"), "client-key": file("healthcheck-client.key") });
    let config = client::config_of(&cluster, &user).await?;
    Ok(client::from_config(config, connection::AGENT, None)?)
}

impl Etcd {
    async fn connect(certificates: &Path, url: &str) -> Result<Self> {
        client(certificates, url).await.map(Self)
    }

    async fn call(&self, method: &str, body: &Value) -> Result<Value> {
        let path = format!("/v3/cluster/member/{method}");
        let request = http::Request::post(path).header("content-type", "application/json").body(body.to_string().into_bytes())?;
        let answer = tokio::time::timeout(PATIENCE, self.0.request_text(request)).await.context("etcd does not respond")?;
        serde_json::from_str(&answer.with_context(|| format!("etcd: member {method}"))?).context("unexpected response from etcd")
    }

    /// Announces a member that only listens at first, so that the others go on whatever becomes of it. Returns its id and `name=URL` of all.
    pub async fn add(&self, name: &str, url: &str) -> Result<(String, Vec<String>)> {
        let known = self.call("list", &json!({})).await?;
        // A join that failed half-way may have announced it already.
        let (id, answer) = match known["members"].as_array().and_then(|members| members.iter().find(|member| has_url(member, url))) {
            Some(member) => (member["ID"].clone(), known.clone()),
            None => {
                let answer = self.change("add", &json!({ "peerURLs": [url], "isLearner": true })).await?;
                (answer["member"]["ID"].clone(), answer)
            }
        };
        let id = id.as_str().context("etcd did not return the new member")?.to_owned();
        let members = answer["members"].as_array().context("etcd lists no members")?;
        let entry = |member: &Value| {
            let name = if member["ID"] == *id { name } else { member["name"].as_str().unwrap_or_default() };
            member["peerURLs"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .map(|url| format!("{name}={url}"))
                .collect::<Vec<_>>()
        };
        Ok((id.clone(), members.iter().flat_map(entry).collect()))
    }

    /// Lets the member vote as soon as it has caught up.
    pub async fn promote(&self, id: &str, limit: Duration) -> Result<()> {
        let started = base::clock::monotonic();
        loop {
            match self.call("promote", &json!({ "ID": id })).await {
                Ok(_) => return Ok(()),
                Err(error) if format!("{error:#}").contains("not a learner") => return Ok(()),
                Err(error) if started.elapsed() > limit => bail!("the new member of etcd does not catch up: {error:#}"),
                Err(_) => tokio::time::sleep(LOOK_AGAIN).await,
            }
        }
    }
}

impl Etcd {
    /// Takes out the member with this peer URL; false where it is the last one, or none.
    pub async fn dismiss(&self, url: &str) -> Result<bool> {
        let list = self.call("list", &json!({})).await?;
        let members = list["members"].as_array().context("etcd lists no members")?;
        let own = members.iter().find(|member| has_url(member, url));
        let Some(own) = own.filter(|_| members.len() > 1) else { return Ok(false) };
        match self.change("remove", &json!({ "ID": own["ID"] })).await {
            // A member that removes itself may hear of its removal from a peer before it can respond.
            Err(error) if list["header"]["member_id"] == own["ID"] && format!("{error:#}").contains("permanently removed") => Ok(true),
            result => result.map(|_| true),
        }
    }

    /// Removes learners that do not start. etcd admits one at a time, so an interrupted join would block all others.
    pub async fn remove_abandoned_learners(&self) -> Result<()> {
        let list = self.call("list", &json!({})).await?;
        for learner in list["members"].as_array().context("etcd lists no members")? {
            let address = learner["peerURLs"][0].as_str().and_then(client::servers::authority);
            let Some(address) = address.filter(|_| learner["isLearner"] == true) else { continue };
            let listens = async {
                while tokio::net::TcpStream::connect(&address).await.is_err() {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
            };
            if tokio::time::timeout(LEARNER_START, listens).await.is_ok() {
                continue;
            }
            // Only this host may be unable to reach it, and a promoted member must stay.
            if self.call("list", &json!({})).await?["members"].as_array().is_some_and(|members| members.contains(learner)) {
                self.change("remove", &json!({ "ID": learner["ID"] })).await?;
                say!("Removed the etcd learner at {address}, whose join was interrupted.");
            }
        }
        Ok(())
    }

    pub async fn peer_urls(&self, id: u64) -> Result<Vec<String>> {
        let (list, id) = (self.call("list", &json!({})).await?, json!(id.to_string()));
        let member = list["members"].as_array().into_iter().flatten().find(|member| member["ID"] == id).context("no such etcd member")?;
        Ok(serde_json::from_value(member["peerURLs"].clone())?)
    }

    pub async fn update(&self, id: u64, peer_url: &str) -> Result<()> {
        self.call("update", &json!({ "ID": id.to_string(), "peerURLs": [peer_url] })).await.map(drop)
    }

    pub async fn has_member(&self, id: u64) -> Result<bool> {
        let list = self.call("list", &json!({})).await?;
        let id = json!(id.to_string());
        Ok(list["members"].as_array().context("etcd lists no members")?.iter().any(|member| member["ID"] == id))
    }

    /// A cluster that has just changed refuses the next change for some seconds. Not to wait for it would leave the others without a majority.
    async fn change(&self, method: &str, body: &Value) -> Result<Value> {
        let started = base::clock::monotonic();
        loop {
            match self.call(method, body).await {
                Err(error) if format!("{error:#}").contains("unhealthy cluster") && started.elapsed() < SETTLING => {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
                answer => return answer,
            }
        }
    }
}

/// Takes this machine's member out of an etcd that has others. Where that fails, a person must know what to do.
pub async fn leave(root: &Root, kubeconfig: &Path, certificates: &str, url: &str) {
    match remove(root, kubeconfig, certificates, url).await {
        Ok(true) => say!("[reset] Removed this host's member from etcd"),
        Ok(false) => {}
        Err(error) => say!(
            "[reset] etcd does not respond ({}). If the cluster has other control planes, remove this member from one of them: etcdctl member list, then etcdctl member remove ID",
            crate::words(&error)
        ),
    }
}

/// One that has not caught up cannot answer for itself: the cluster knows the others.
async fn remove(root: &Root, kubeconfig: &Path, certificates: &str, url: &str) -> Result<bool> {
    let by_cluster = async { of_cluster(&connection::connect(kubeconfig).await?, root, certificates).await };
    let etcd = match tokio::time::timeout(PATIENCE, by_cluster).await {
        Ok(Ok(etcd)) => etcd,
        _ => Etcd::connect(&root.at(certificates), "https://127.0.0.1:2379").await?,
    };
    etcd.dismiss(url).await
}

fn has_url(member: &Value, url: &str) -> bool {
    member["peerURLs"].as_array().is_some_and(|urls| urls.iter().any(|known| known == url))
}
