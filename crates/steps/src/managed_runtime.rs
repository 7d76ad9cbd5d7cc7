//! Connects a node's configuration to the managed containerd and to image distribution.

use anyhow::Result;
use node_runtime::containerd::{self, Proxy, Rejected, Settings, runtimes};
use node_runtime::image;
use node_state::config::{Changes, Sources};
use node_state::{Installation, notes};
use sha2::{Digest, Sha256};

fn settings(node: &Installation) -> Settings {
    let config = &node.config;
    let value = |configured: &Option<String>, variable| configured.clone().or_else(|| Proxy::inherited(variable)).unwrap_or_default();
    let mut bypass = vec![value(&config.no_proxy, "NO_PROXY"), ".svc".to_owned(), format!(".{}", config.service_dns_domain)];
    bypass.extend(config.pod_network_cidr.iter().chain(config.service_cidr.iter()).map(ToString::to_string));
    bypass.retain(|entry| !entry.is_empty());
    Settings {
        network: node.network_folders(),
        proxy: Proxy { http: value(&config.http_proxy, "HTTP_PROXY"), https: value(&config.https_proxy, "HTTPS_PROXY"), bypass },
        snapshotter: config.snapshotter,
        default_runtime: config.default_runtime.clone(),
    }
}

/// Applies the node's proxy settings to this process's own requests: to OIDC issuers, webhook URLs and S3.
pub fn install_proxy(node: &Installation) {
    let inherited = outbound::Environment::inherited();
    let environment = outbound::Environment {
        http_proxy: node.config.http_proxy.clone().unwrap_or(inherited.http_proxy),
        https_proxy: node.config.https_proxy.clone().unwrap_or(inherited.https_proxy),
        no_proxy: format!("{},{}", inherited.no_proxy, settings(node).proxy.bypass.join(",")),
    };
    environment.install();
}

/// Saves the shell's proxy variables where nothing is configured, because systemd starts the daemon without them.
pub fn adopt_proxy(sources: &mut Sources, requested: &Changes) -> Result<()> {
    let (configured, mut changes) = (sources.values()?.0, Changes::default());
    if configured.contains_key("container-runtime-endpoint") {
        return Ok(());
    }
    for (key, variable) in Proxy::VARIABLES {
        let is_open = !configured.contains_key(key) && !requested.unset.iter().any(|unset| unset == key);
        if let Some(value) = Proxy::inherited(variable).filter(|_| is_open) {
            say!("Saving {variable} for image pulls and other outbound requests. To remove it: --unset {key}");
            changes.set.set(key, value.into());
        }
    }
    if !changes.set.0.is_empty() {
        sources.change(&changes)?;
    }
    Ok(())
}

/// Validates containerd's configuration before a running node is stopped, and prints warnings.
pub fn check(node: &Installation) -> Result<()> {
    let (config, mut warnings) = (&node.config, Vec::new());
    let has_settings = config.http_proxy.is_some() || config.https_proxy.is_some() || config.snapshotter.is_some();
    if node.has_managed_runtime() {
        warnings = containerd::check(&node.layout, &settings(node))?;
    } else if has_settings || config.default_runtime != "runc" || containerd::input_files(&node.layout).iter().any(|path| path.exists()) {
        warnings.push(
            "registries.yaml, containerd.d and the proxy, snapshotter and runtime settings do not apply to an external runtime".into(),
        );
    }
    warnings.iter().for_each(|warning| say!("Warning: {warning}"));
    Ok(())
}

/// Fails if the node is running, but containerd had to return to its previous configuration.
pub fn confirm(node: &Installation) -> Result<()> {
    containerd::rejection(&node.layout).filter(|_| node.has_managed_runtime()).map_or(Ok(()), |rejected| Err(rejected.into()))
}

/// Changes when a file is edited, added or removed, or a runtime is installed.
pub fn fingerprint(node: &Installation) -> String {
    let mut hasher = Sha256::new();
    for path in containerd::input_files(&node.layout) {
        hasher.update(Sha256::digest(std::fs::read(path).unwrap_or_default()));
    }
    runtimes::detect().iter().for_each(|(handler, _)| hasher.update(handler));
    hex::encode(hasher.finalize())
}

/// Starts containerd and prepares its images. A bad file does not keep a node down that has run before.
pub async fn start(node: &Installation) -> Result<()> {
    let (layout, socket) = (&node.layout, node.layout.containerd_socket());
    match containerd::ensure(layout, &settings(node)).await {
        Err(error) if error.is::<Rejected>() => notes::tell(layout, &error.to_string()),
        result => result?,
    }
    if let Some(problem) = image::load_built_in(&socket).await? {
        notes::tell(layout, &image::missing(&problem));
    }
    Ok(image::pin_unpulled(&image::Store::connect(&socket).await?).await?)
}
