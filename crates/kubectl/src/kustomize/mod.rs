//! Builds kustomizations with the same output as kustomize v5. Only built-in plugins run.

mod config;
mod defaults;
mod fields;
mod generators;
mod git;
mod helm;
mod layers;
mod loader;
mod merge;
mod names;
mod order;
mod patching;
mod paths;
mod plugins;
mod provenance;
mod replacements;
mod resource;
mod schema;
mod select;
mod transforms;
mod vars;

use anyhow::Result;

pub use self::helm::Helm;
use self::layers::{Builder, State};
use self::loader::{Loader, Workspace};
pub use self::resource::Resource;

/// The kustomize release whose behavior this implements.
pub const VERSION: &str = "v5.8.1";
/// Marks an object that is only an input to the build.
const LOCAL: &str = "config.kubernetes.io/local-config";

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// A local kustomization may read files outside its directory.
    pub is_unrestricted: bool,
    pub helm: Option<Helm>,
}

/// The resources of the kustomization in a directory or a Git repository.
pub async fn build(target: &str, options: Options) -> Result<Vec<Resource>> {
    let target = target.to_owned();
    tokio::task::spawn_blocking(move || build_blocking(&target, &options)).await?
}

fn build_blocking(target: &str, options: &Options) -> Result<Vec<Resource>> {
    let workspace = Workspace::default();
    let loader = Loader::new(&workspace, target, options.is_unrestricted)?;
    let (name, mut file) = loader.kustomization()?;
    let (sorting, metadata) = (std::mem::take(&mut file.sort_options), std::mem::take(&mut file.build_metadata));
    let mut state = State::default();
    Builder::new(options).layer(&loader, name, file, &mut state)?;
    let State { mut resources, config, vars } = state;
    transforms::append_hashes(&mut resources);
    names::follow(&mut resources, &config.name_reference)?;
    vars::substitute(&mut resources, &vars, &config.var_reference)?;
    for resource in &mut resources {
        resource.validate()?;
        provenance::annotate(resource, &metadata)?;
        resource.finish();
    }
    resources.retain(|resource| resource.object["metadata"]["annotations"].get(LOCAL).is_none_or(|value| value == "false"));
    resource::check_unique(&resources)?;
    order::sort(&mut resources, &sorting);
    Ok(resources)
}

#[cfg(test)]
mod tests;
