//! Evaluates one kustomization on top of its bases: resources, generators, components, transformers, validators.

use anyhow::{Context, Result, bail, ensure};

use super::config::Config;
use super::fields::{Generator, GeneratorOptions, Kustomization};
use super::loader::{self, Loader};
use super::plugins::{self, Transformer};
use super::provenance::Origin;
use super::resource::{self, Resource};
use super::schema::OpenApi;
use super::{Options, generators, helm, vars};
use crate::sanitize::redact_url;

/// What a kustomization passes to the one that includes it.
#[derive(Default)]
pub struct State {
    pub resources: Vec<Resource>,
    pub config: Config,
    pub vars: Vec<vars::Var>,
}

pub struct Builder<'a> {
    options: &'a Options,
    /// The first one that is set applies to the rest of the build.
    openapi: OpenApi,
    /// The namespace of each enclosing kustomization. Charts default to the innermost.
    namespaces: Vec<String>,
}

impl<'a> Builder<'a> {
    pub fn new(options: &'a Options) -> Self {
        Self { options, openapi: OpenApi::default(), namespaces: Vec::new() }
    }

    /// `state` is empty, except for a component, which also changes what its parent has collected.
    pub fn layer(&mut self, loader: &Loader<'_>, name: &str, mut file: Kustomization, state: &mut State) -> Result<()> {
        let origin = loader.origin.join(name);
        self.namespaces.push(file.namespace.clone());
        self.openapi.load(&file.openapi, loader)?;
        for entry in &file.resources {
            self.include(loader, entry, state).with_context(|| format!("accumulating resources from '{}'", redact_url(entry)))?;
        }
        state.config.merge(Config::load(&file, loader)?)?;
        self.generate(loader, &file, &origin, &mut state.resources)?;
        for plugin in self.plugins(loader, &file.generators, &origin).context("loading generator plugins")? {
            self.run_generator(loader, &plugin, &mut state.resources).with_context(|| format!("generator {}", plugin.id()))?;
        }
        for entry in &file.components {
            self.directory(loader, entry, true, state).with_context(|| format!("accumulating components from '{}'", redact_url(entry)))?;
        }
        self.transform(loader, &mut file, &origin, state)?;
        for plugin in self.plugins(loader, &file.validators, &origin).context("loading validator plugins")? {
            let mut copy = state.resources.clone();
            Transformer::from_plugin(&plugin)?.run(&mut copy, loader, &self.openapi)?;
            let is_unchanged = copy.iter().map(|one| &one.object).eq(state.resources.iter().map(|one| &one.object));
            ensure!(is_unchanged, "validator shouldn't modify the resource map: {}", plugin.id());
        }
        vars::bind(&file.vars, &mut state.resources)?;
        state.vars.append(&mut file.vars);
        self.namespaces.pop();
        Ok(())
    }

    fn directory(&mut self, parent: &Loader<'_>, entry: &str, is_component: bool, state: &mut State) -> Result<()> {
        let loader = parent.open(entry)?;
        let (name, file) = loader.kustomization()?;
        match (is_component, file.kind == "Component") {
            (true, false) => bail!("expected kind 'Component' for path '{}' but got 'Kustomization'", loader.root.display()),
            (false, true) => bail!("expected kind != 'Component' for path '{}'", loader.root.display()),
            _ => self.layer(&loader, name, file, state),
        }
    }

    /// Adds a file, a directory, a URL or a repository.
    fn include(&mut self, loader: &Loader<'_>, entry: &str, state: &mut State) -> Result<()> {
        let mut base = State::default();
        match loader.read(entry).and_then(|text| resource::parse(&text)) {
            Ok(resources) => self.add(resources, &loader.origin.join(entry), &mut base.resources),
            Err(error) if !loader.may_be_directory(entry) => return Err(error),
            // Only the server knows whether a URL is a file or a repository.
            Err(error) if loader::is_url(entry) => {
                loader.open(entry).with_context(|| format!("as a file: {error:#}; as a repository"))?;
                self.directory(loader, entry, false, &mut base)?;
            }
            Err(_) => self.directory(loader, entry, false, &mut base)?,
        }
        state.resources.append(&mut base.resources);
        state.vars.append(&mut base.vars);
        state.config.merge(base.config)?;
        resource::check_unique(&state.resources)
    }

    fn add(&self, new: Vec<Resource>, origin: &Origin, resources: &mut Vec<Resource>) {
        resources.extend(new.into_iter().map(|resource| Resource {
            origin: origin.clone(),
            has_cluster_schema: self.openapi.is_cluster_scoped(resource.id().gvk),
            ..resource
        }));
    }

    /// Plugin configurations are inline or loaded like resources. The inline ones run first.
    fn plugins(&mut self, loader: &Loader<'_>, entries: &[String], origin: &Origin) -> Result<Vec<Resource>> {
        let mut state = State::default();
        for entry in entries.iter().filter(|entry| loader::is_inline(entry)) {
            self.add(resource::parse(entry.as_bytes())?, origin, &mut state.resources);
        }
        for entry in entries.iter().filter(|entry| !loader::is_inline(entry)) {
            self.include(loader, entry, &mut state).with_context(|| redact_url(entry))?;
        }
        if let Some(external) = state.resources.iter().find(|plugin| plugin.object["apiVersion"] != "builtin") {
            bail!("unable to load external plugin '{}': only plugins with apiVersion: builtin are supported", external.id().gvk.kind);
        }
        Ok(state.resources)
    }

    fn generate(&self, loader: &Loader<'_>, file: &Kustomization, origin: &Origin, resources: &mut Vec<Resource>) -> Result<()> {
        for (kind, all) in [("ConfigMap", &file.config_map_generator), ("Secret", &file.secret_generator)] {
            for generator in all {
                if let Some(generated) = generators::run(kind, generator, &file.generator_options, loader, resources)? {
                    generated.origin = origin.configures(&format!("{kind}Generator"));
                }
            }
        }
        let namespace = self.namespaces.iter().rfind(|namespace| !namespace.is_empty()).map_or("", String::as_str);
        for chart in &file.helm_charts {
            let rendered = helm::render(self.options.helm.as_ref(), &file.helm_globals, chart, namespace, loader)?;
            self.add(rendered, &origin.configures(helm::GENERATOR), resources);
        }
        Ok(())
    }

    fn run_generator(&self, loader: &Loader<'_>, plugin: &Resource, resources: &mut Vec<Resource>) -> Result<()> {
        let id = plugin.id();
        if id.gvk.kind == helm::GENERATOR {
            let rendered = helm::render(self.options.helm.as_ref(), &plugin.settings()?, &plugin.settings()?, "", loader)?;
            self.add(rendered, &Origin::of_plugin(plugin), resources);
            return Ok(());
        }
        if id.gvk.kind == "IAMPolicyGenerator" {
            self.add(vec![generators::workload_identity(&plugin.object)?], &Origin::of_plugin(plugin), resources);
            return Ok(());
        }
        let Some(kind @ ("ConfigMap" | "Secret")) = id.gvk.kind.strip_suffix("Generator") else { bail!("unsupported builtin generator") };
        let mut generator: Generator = plugin.settings()?;
        generator.name = resource::or(&generator.name, id.name).to_owned();
        generator.namespace = resource::or(&generator.namespace, id.namespace).to_owned();
        if let Some(generated) = generators::run(kind, &generator, &GeneratorOptions::default(), loader, resources)? {
            generated.origin = Origin::of_plugin(plugin);
        }
        Ok(())
    }

    fn transform(&mut self, loader: &Loader<'_>, file: &mut Kustomization, origin: &Origin, state: &mut State) -> Result<()> {
        let implied = plugins::implied(file, &state.config)?.into_iter();
        let mut steps: Vec<_> = implied.map(|(name, step)| (origin.configures(&format!("{name}Transformer")), step)).collect();
        for plugin in self.plugins(loader, &file.transformers, origin).context("loading transformer plugins")? {
            let step = Transformer::from_plugin(&plugin).with_context(|| format!("transformer {}", plugin.id()))?;
            steps.push((Origin::of_plugin(&plugin), step));
        }
        for (origin, step) in steps {
            step.run(&mut state.resources, loader, &self.openapi)?;
            for resource in &mut state.resources {
                resource.check_shape()?;
                resource.transformations.push(origin.clone());
            }
        }
        Ok(())
    }
}
