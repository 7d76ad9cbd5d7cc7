//! `helmCharts`: renders charts with the user's `helm`.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::loader::{Loader, clean};
use super::merge::Merge;
use super::resource::{self, Resource, or};
use super::schema::{OpenApi, Schema};
use crate::files;

pub const GENERATOR: &str = "HelmChartInflationGenerator";

/// The command-line flags. A chart's own settings take precedence.
#[derive(Clone, Debug, Default)]
pub struct Helm {
    pub command: String,
    pub api_versions: Vec<String>,
    pub kube_version: String,
    pub debug: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Globals {
    chart_home: String,
    config_home: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Chart {
    name: String,
    version: String,
    repo: String,
    release_name: String,
    name_template: String,
    namespace: String,
    values_file: String,
    additional_values_files: Vec<String>,
    values_inline: Map<String, Value>,
    values_merge: ValuesMerge,
    api_versions: Vec<String>,
    kube_version: String,
    include_crds: bool,
    skip_hooks: bool,
    skip_tests: bool,
    debug: bool,
    devel: bool,
}

/// How inline values combine with the values file.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ValuesMerge {
    #[default]
    Override,
    /// The file takes precedence.
    Merge,
    Replace,
}

/// An entry of `helmChartInflationGenerator`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct LegacyChart {
    chart_name: String,
    chart_version: String,
    chart_repo_url: String,
    chart_home: Option<String>,
    helm_home: Option<String>,
    values: String,
    values_local: Map<String, Value>,
    values_merge: ValuesMerge,
    release_name: String,
    chart_repo_name: Option<Value>,
    helm_bin: Option<Value>,
    release_namespace: Option<Value>,
    extra_args: Option<Value>,
}

impl LegacyChart {
    pub fn upgrade(self, globals: &mut Globals) -> Chart {
        if self.chart_repo_name.or(self.helm_bin).or(self.release_namespace).or(self.extra_args).is_some() {
            notice!("# Warning: chartRepoName, helmBin, releaseNamespace and extraArgs have no effect. Please use 'helmCharts' instead.");
        }
        for (global, own) in [(&mut globals.chart_home, self.chart_home), (&mut globals.config_home, self.helm_home)] {
            if global.is_empty() {
                *global = own.unwrap_or_default();
            }
        }
        let Self { chart_name: name, chart_version: version, chart_repo_url: repo, values_merge, release_name, .. } = self;
        Chart {
            name,
            version,
            repo,
            values_merge,
            release_name,
            values_file: self.values,
            values_inline: self.values_local,
            ..Chart::default()
        }
    }
}

/// Downloads the chart unless it is in the chart home, and renders it.
pub fn render(helm: Option<&Helm>, globals: &Globals, chart: &Chart, namespace: &str, loader: &Loader<'_>) -> Result<Vec<Resource>> {
    let helm = helm.with_context(|| format!("chart {:?}: must specify --enable-helm", chart.name))?;
    ensure!(!chart.name.is_empty(), "chart name cannot be empty");
    ensure!(
        globals.config_home.is_empty() || !loader.is_remote(),
        "security; a remote base may not set configHome, which holds Helm's plugins"
    );
    let scratch = files::private_directory("kustomize-helm-")?;
    let config = if globals.config_home.is_empty() { scratch.path() } else { Path::new(&globals.config_home) };
    let mut home = loader.root.join(or(&globals.chart_home, "charts"));
    if !chart.repo.is_empty() && !chart.version.is_empty() {
        home.push(format!("{}-{}", chart.name, chart.version));
    }
    let (directory, home) = (clean(&home.join(&chart.name)), clean(&home));
    [&home, &directory].into_iter().try_for_each(|path| loader.check_in_checkout(path))?;
    if !directory.is_dir() {
        ensure!(!chart.repo.is_empty(), "no repo specified for pull, no chart found at '{}'", directory.display());
        helm.run(config, &chart.pull_arguments(&home))?;
    }
    let mut arguments = chart.template_arguments(helm, namespace);
    let additional = chart.additional_values_files.iter().map(|file| loader.read(file));
    for (index, values) in [chart.values(&directory, loader)].into_iter().chain(additional).enumerate() {
        let path = scratch.path().join(format!("values-{index}.yaml"));
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?.write_all(&values?)?;
        arguments.push(format!("--values={}", path.display()));
    }
    arguments
        .extend(["--".into(), chart.release_name.clone(), directory.display().to_string()].into_iter().filter(|word| !word.is_empty()));
    let resources = resource::parse(&helm.run(config, &arguments)?).with_context(|| format!("the output of chart {:?}", chart.name))?;
    Ok(resources.into_iter().map(|resource| Resource { is_from_chart: true, ..resource }).collect())
}

/// Joined with `=`, so that no value can become a flag.
fn flag((name, value): (&str, &str)) -> Option<String> {
    (!value.is_empty()).then(|| format!("--{name}={value}"))
}

impl Chart {
    fn pull_arguments(&self, home: &Path) -> Vec<String> {
        let (repo, name) = if self.repo.starts_with("oci://") {
            ("", format!("{}/{}", self.repo.trim_end_matches('/'), self.name))
        } else {
            (self.repo.as_str(), self.name.clone())
        };
        let mut arguments = vec!["pull".into(), "--untar".into(), format!("--untardir={}", home.display())];
        arguments.extend([("repo", repo), ("version", &self.version)].into_iter().filter_map(flag));
        arguments.extend(self.devel.then(|| "--devel".into()));
        arguments.extend(["--".into(), name]);
        arguments
    }

    fn template_arguments(&self, helm: &Helm, namespace: &str) -> Vec<String> {
        let values = [
            ("namespace", or(&self.namespace, namespace)),
            ("name-template", &self.name_template),
            ("kube-version", or(&self.kube_version, &helm.kube_version)),
        ];
        let switches = [
            ("--generate-name", self.release_name.is_empty()),
            ("--include-crds", self.include_crds),
            ("--skip-tests", self.skip_tests),
            ("--no-hooks", self.skip_hooks),
            ("--debug", self.debug || helm.debug),
            ("--devel", self.devel),
        ];
        let versions = if self.api_versions.is_empty() { &helm.api_versions } else { &self.api_versions };
        let mut arguments = vec!["template".to_owned()];
        arguments.extend(values.into_iter().chain(versions.iter().map(|version| ("api-versions", version.as_str()))).filter_map(flag));
        arguments.extend(switches.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name.to_owned()));
        arguments
    }

    fn values(&self, directory: &Path, loader: &Loader<'_>) -> Result<Vec<u8>> {
        let default = directory.join("values.yaml").display().to_string();
        let file = or(&self.values_file, &default);
        let inline = Resource::new(self.values_inline.clone().into());
        let load = || anyhow::Ok(resource::parse_partial(&loader.read(file)?).with_context(|| file.to_owned())?.pop().unwrap_or_default());
        let (base, overrides) = match self.values_merge {
            _ if self.values_inline.is_empty() => return loader.read(file),
            ValuesMerge::Replace => return Ok(crate::output::yaml::text(&inline.object).into()),
            ValuesMerge::Override => (load()?, inline),
            ValuesMerge::Merge => (inline, load()?),
        };
        let merge = Merge { style: &base.style, openapi: &OpenApi::default() };
        let merged = merge.value("", Some(base.object), Some(&overrides.object).filter(|values| !values.is_null()), Schema::Unknown);
        Ok(crate::output::yaml::text(&merged.context("could not merge values")?.unwrap_or_default()).into())
    }
}

impl Helm {
    fn run(&self, config: &Path, arguments: &[String]) -> Result<Vec<u8>> {
        let homes = [("HELM_CONFIG_HOME", ""), ("HELM_CACHE_HOME", ".cache"), ("HELM_DATA_HOME", ".data")];
        let output = Command::new(&self.command).args(arguments).envs(homes.map(|(name, path)| (name, config.join(path)))).output();
        let output = output.with_context(|| format!("unable to run '{}' (is it installed?)", self.command))?;
        // With --debug, Helm prints the template that it could not parse.
        let rendered = if arguments.iter().any(|word| word == "--debug") { &output.stdout[..] } else { &[] };
        ensure!(output.status.success(), "helm {}: {}", arguments[0], String::from_utf8_lossy(&[&output.stderr, rendered].concat()).trim());
        Ok(output.stdout)
    }
}
