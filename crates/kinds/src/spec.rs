//! Locates upstream's data for the tests that `make spec` runs.

use std::path::PathBuf;

use api::features::Features;
use api::release::Release;

/// `OXIKUBE_SPEC`, or the directory of the default release inside it.
pub fn directory() -> PathBuf {
    let directory = PathBuf::from(std::env::var_os("OXIKUBE_SPEC").expect("OXIKUBE_SPEC names the directory with upstream's data"));
    let nested = directory.join(format!("v{}", Release::DEFAULT));
    if nested.is_dir() { nested } else { directory }
}

/// For the release that the directory is named after, such as `v1.37`.
pub fn features() -> Features {
    everything(directory().file_name().and_then(|name| name.to_str()?.parse().ok()).unwrap_or_default())
}

pub fn everything(release: Release) -> Features {
    Features::parse(release, &["AllAlpha=true".into(), "AllBeta=true".into()]).expect("both settings are valid")
}
