//! `oxikube certificate rotate-ca`: begins a rotation or resumes the stored one, and advances it as the nodes follow.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::core::v1::{Node, Secret};
use client::{Api, Client, ResourceExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use node_state::{Installation, Layout};
use steps::ca_rotation::authorities::Successors;
use steps::ca_rotation::plan::{self, Next, Participant};
pub use steps::ca_rotation::service_account::KeyChange;
use steps::ca_rotation::{CLUSTER_CA, NAME, NAMESPACE, Phase, Rotation, Turn, config_maps, fingerprint};
use steps::{preflight, probe, say};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A node reports its CA a moment after `up` or `join` has returned.
const REPORT_DELAY: Duration = Duration::from_secs(3);

pub struct Options {
    /// Stop before the old CAs are removed.
    pub keep_old: bool,
    /// What happens to the service account key.
    pub key_change: KeyChange,
    /// Workers that are not waited for.
    pub skipped: Vec<String>,
    /// How long to wait without progress.
    pub timeout: Duration,
    pub dry_run: bool,
}

enum Progress {
    Advanced,
    Waiting(String),
    Paused,
    Complete(KeyChange),
}

pub async fn run(layout: &Layout, options: &Options) -> Result<()> {
    preflight::as_root("certificate rotate-ca")?;
    let node = Installation::require(layout)?;
    ensure!(node.is_control_plane(), "this node is a worker. Run `oxikube certificate rotate-ca` on a control plane");
    begin(&node.layout, options).await?;
    if options.dry_run {
        return Ok(());
    }
    let (mut shown, mut since) = (String::new(), base::clock::monotonic());
    loop {
        let mut cause = String::new();
        match tokio::time::timeout(REQUEST_TIMEOUT, step(&node.layout, options)).await.map_err(anyhow::Error::from).flatten() {
            Ok(Progress::Advanced) => continue,
            Ok(Progress::Waiting(text)) if text == shown => {}
            Ok(Progress::Waiting(text)) => {
                say!("{text}");
                (shown, since) = (text, base::clock::monotonic());
            }
            Ok(Progress::Paused) => {
                say!("The new CAs are in use, and the old ones are still trusted. To remove them: oxikube certificate rotate-ca");
                break;
            }
            Ok(Progress::Complete(key_change)) => {
                say!("The CAs are rotated. Client certificates and join commands from before no longer work. Take a new backup.");
                say!("{}", describe(key_change));
                break;
            }
            // Expected while this control plane restarts.
            Err(error) => cause = format!(" ({})", probe::explain(&error)),
        }
        ensure!(
            since.elapsed() < options.timeout,
            "timed out: {shown}{cause}. Check `oxikube status` and the log there, then run this command again to resume"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    say!("Replace every copy of {}, such as ~/.kube/config.", node.layout.admin_conf().display());
    Ok(())
}

async fn participants(layout: &Layout, client: &Client, options: &Options) -> Result<Vec<Participant>> {
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await.context("listing nodes")?;
    let mut nodes: Vec<Participant> = nodes.iter().map(Participant::of).collect();
    for name in &options.skipped {
        ensure!(nodes.iter().any(|node| node.name == *name && !node.is_control_plane), "--skip-node {name}: there is no such worker");
    }
    nodes.retain(|node| !options.skipped.contains(&node.name));
    for witness in steps::agent::witnesses(&Installation::require(layout)?).await? {
        let bundle = witness.info().await.ok().filter(|info| info.problem.is_none()).map(|info| info.ca_bundle);
        nodes.push(Participant { name: witness.name, is_control_plane: true, is_reachable: bundle.is_some(), bundle, rotates_key: true });
    }
    Ok(nodes)
}

/// An interrupted run may have left this control plane restarting.
async fn connect(layout: &Layout) -> Result<Client> {
    let started = base::clock::monotonic();
    loop {
        let client = probe::connect(&layout.admin_credentials()).await?;
        match probe::readyz(&client).await {
            Ok(_) => return Ok(client),
            Err(error) if started.elapsed() > 2 * REQUEST_TIMEOUT => {
                return Err(error.context("the API server is not ready; see `oxikube status`"));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn begin(layout: &Layout, options: &Options) -> Result<()> {
    let client = connect(layout).await?;
    let (maps, mut nodes) = (config_maps(&client), participants(layout, &client, options).await?);
    let stored = maps.get_opt(NAME).await?;
    if let Some(rotation) = stored.as_ref().map(Rotation::decode).transpose()?.filter(|rotation| rotation.phase != Phase::Complete) {
        ensure!(
            [KeyChange::Rotate, rotation.key_change].contains(&options.key_change),
            "a rotation is in progress, and was begun without this flag for the service account key. Finish it without the flag"
        );
        say!("{}", if options.dry_run { "1. resume the CA rotation" } else { "Resuming the CA rotation." });
        return Ok(());
    }
    let successors = Successors::generate(layout, base::clock::now())?;
    if nodes.iter().any(|node| node.bundle.is_none()) {
        tokio::time::sleep(REPORT_DELAY).await;
        nodes = participants(layout, &client, options).await?;
    }
    let current = fingerprint(&pki::files::read_required(&layout.pki().join("ca.crt"))?)?;
    let obstacles: Vec<String> = nodes.iter().filter_map(|node| node.obstacle(&current)).collect();
    ensure!(
        obstacles.is_empty(),
        "cannot rotate the CAs: {}. Start or upgrade these nodes, delete them, or leave a worker out with --skip-node",
        obstacles.join("; ")
    );
    let key_change = supported(options.key_change, &nodes)?;
    if options.dry_run {
        let phases =
            ["trust the new CAs", "reissue all certificates"].into_iter().chain((!options.keep_old).then_some("remove the old CAs"));
        (1..).zip(phases).for_each(|(number, phase)| say!("{number}. {phase}, restarting the daemon on {} node(s)", nodes.len()));
        return Ok(());
    }
    // With the uploaded old keys, a control plane could join halfway through.
    delete_secret(&client, "kubeadm-certs").await?;
    let Successors { authorities, keys } = publish(&client, layout, successors).await?;
    // An interrupted run of an earlier release has stored no such key.
    let key_change = if keys.contains_key(steps::ca_rotation::service_account::STEM) { key_change } else { KeyChange::Keep };
    let rotation = Rotation { phase: Phase::Trust, turn: Turn::Nobody, authorities, key_change };
    match stored {
        Some(map) => maps.replace(NAME, &PostParams::default(), &rotation.encode(map)?).await?,
        None => maps.create(&PostParams::default(), &rotation.encode(Default::default())?).await?,
    };
    say!("Rotating the CAs. The oxikube daemon restarts on each node in each of three phases; pods keep running.");
    Ok(())
}

/// Returns the successors that are stored: those of a concurrent or interrupted run take precedence.
async fn publish(client: &Client, layout: &Layout, fresh: Successors) -> Result<Successors> {
    let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
    let Some(secret) = secrets.get_opt(NAME).await? else {
        secrets.create(&PostParams::default(), &fresh.encrypt(layout)?).await.context("storing the new keys")?;
        return Ok(fresh);
    };
    let old = |successors: &Successors| successors.authorities.get(CLUSTER_CA).map(|ca| ca.old.clone());
    let stored = Successors::decrypt(&secret, layout).ok().filter(|stored| old(stored) == old(&fresh));
    stored.with_context(|| format!("Secret {NAMESPACE}/{NAME} belongs to another CA. Delete it and try again"))
}

async fn delete_secret(client: &Client, name: &str) -> Result<()> {
    match Api::<Secret>::namespaced(client.clone(), NAMESPACE).delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        deleted => deleted.with_context(|| format!("deleting Secret {name}")),
    }
}

/// Connects anew each time, because `admin.conf` changes with every phase.
async fn step(layout: &Layout, options: &Options) -> Result<Progress> {
    let client = probe::connect(&layout.admin_credentials()).await?;
    let map = config_maps(&client).get(NAME).await?;
    let rotation = Rotation::decode(&map)?;
    let title = match rotation.phase {
        Phase::Trust => "[1/3] Trusting the new CAs",
        Phase::Reissue => "[2/3] Reissuing certificates",
        Phase::Retire => "[3/3] Removing the old CAs",
        Phase::Complete => return Ok(Progress::Complete(rotation.key_change)),
    };
    let wanted = fingerprint(&rotation.cluster_ca()?.bundle(rotation.phase))?;
    let nodes = participants(layout, &client, options).await?;
    match plan::next(rotation.phase, &rotation.turn, &wanted, &nodes) {
        Next::WaitFor(mut names) => {
            let more = names.split_off(names.len().min(5)).len();
            names.extend((more > 0).then(|| format!("and {more} more")));
            Ok(Progress::Waiting(format!("{title}: waiting for {}", names.join(", "))))
        }
        Next::Advance(Phase::Retire, Turn::Nobody) if options.keep_old => Ok(Progress::Paused),
        Next::Advance(phase, turn) => {
            // A control plane may have been rolled back during the last phase.
            let key_change =
                if turn == Turn::Nobody { supported(rotation.key_change, &nodes).unwrap_or_default() } else { rotation.key_change };
            if (phase, &turn, key_change) == (Phase::Retire, &Turn::Nobody, KeyChange::Revoke) {
                reissue_token_secrets(&client).await?;
            }
            if phase == Phase::Retire {
                delete_secret(&client, NAME).await?;
            }
            config_maps(&client)
                .replace(NAME, &PostParams::default(), &Rotation { phase, turn, key_change, ..rotation }.encode(map)?)
                .await?;
            Ok(Progress::Advanced)
        }
    }
}

/// A control plane of an earlier release would reject tokens that the new key has signed.
fn supported(wanted: KeyChange, nodes: &[Participant]) -> Result<KeyChange> {
    let older = nodes.iter().find(|node| wanted != KeyChange::Keep && node.is_control_plane && !node.rotates_key);
    let Some(Participant { name, .. }) = older else { return Ok(wanted) };
    let problem = format!("control plane {name} runs a release that cannot rotate the service account key");
    ensure!(wanted != KeyChange::Revoke, "--revoke-tokens: {problem}. Upgrade it first");
    say!("Warning: {problem}, so the old key stays valid. Upgrade it, and rotate again.");
    Ok(KeyChange::Keep)
}

/// The token controller fills them again, with the new key.
async fn reissue_token_secrets(client: &Client) -> Result<()> {
    let selected = ListParams::default().fields(&format!("type={}", api::legacy_token::SECRET_TYPE));
    let patch = Patch::Merge(serde_json::json!({ "data": { api::legacy_token::TOKEN: null } }));
    for secret in Api::<Secret>::all(client.clone()).list(&selected).await?.items {
        let (namespace, name) = (secret.namespace().unwrap_or_default(), secret.name_any());
        match Api::<Secret>::namespaced(client.clone(), &namespace).patch(&name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.code < 500 => say!("Warning: recreate Secret {namespace}/{name}: {}", status.message),
            patched => _ = patched?,
        }
    }
    Ok(())
}

fn describe(key_change: KeyChange) -> &'static str {
    match key_change {
        KeyChange::Keep => "The previous service account key is still valid.",
        KeyChange::Rotate => {
            "The service account key is rotated. Of the earlier tokens, only those of existing pods and Secrets stay valid."
        }
        KeyChange::Revoke => {
            "The service account key is rotated, and all earlier tokens are revoked. Restart pods that do not reload theirs."
        }
    }
}
