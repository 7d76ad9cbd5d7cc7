//! The schemas of all versions of a CRD. Its rows share them, because an object is read with the schema of the version that it is stored in.

use std::sync::OnceLock;

use codec::Codec;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinitionSpec, CustomResourceDefinitionVersion};
use serde_json::{Value, json};

use super::rules::Rules;
use super::structure;

/// Kept as JSON text until an object needs it: most versions of most installed CRDs are never used.
pub struct VersionSchema {
    pub api_version: String,
    source: Option<Box<[u8]>>,
    preserves_unknown_fields: bool,
    compiled: OnceLock<Compiled>,
}

pub struct Compiled {
    /// With apiVersion and kind, without metadata.
    pub structural: Value,
    /// The constraints on `name` and `generateName`.
    pub metadata: Value,
    pub rules: Option<Rules>,
}

impl VersionSchema {
    pub fn new(spec: &CustomResourceDefinitionSpec, version: &CustomResourceDefinitionVersion) -> Self {
        let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
        Self {
            api_version: format!("{}/{}", spec.group, version.name),
            source: schema.map(|schema| schema.encode().into()),
            preserves_unknown_fields: spec.preserve_unknown_fields == Some(true),
            compiled: OnceLock::new(),
        }
    }

    pub fn compiled(&self) -> &Compiled {
        self.compiled.get_or_init(|| {
            let given = self.parse();
            let rules = given.as_ref().and_then(Rules::new);
            let (structural, metadata) = self.split(given.unwrap_or_else(|| json!({})));
            Compiled { structural, metadata, rules }
        })
    }

    /// For OpenAPI documents, which are cached themselves.
    pub fn published(&self) -> Value {
        self.parse().map_or_else(|| json!({"type": "object"}), |given| self.split(given).0)
    }

    fn parse(&self) -> Option<Value> {
        let mut schema = serde_json::from_slice(self.source.as_ref()?).expect("the schema was parsed as part of its CRD");
        structure::make_whole(&mut schema);
        Some(schema)
    }

    fn split(&self, given: Value) -> (Value, Value) {
        let (mut structural, metadata) = complete(given);
        if self.preserves_unknown_fields {
            structure::disable_pruning(&mut structural);
        }
        (structural, metadata)
    }
}

/// The schema with what every object has, and what the definition says of metadata, which is that of all kinds.
fn complete(mut schema: Value) -> (Value, Value) {
    schema["type"] = "object".into();
    schema["x-kubernetes-embedded-resource"] = true.into();
    if !schema["properties"].is_object() {
        schema["properties"] = json!({});
    }
    let mut metadata = None;
    if let Some(properties) = schema["properties"].as_object_mut() {
        metadata = properties.remove("metadata");
        properties.insert("apiVersion".into(), json!({"type": "string"}));
        properties.insert("kind".into(), json!({"type": "string"}));
    }
    (schema, metadata.unwrap_or_default())
}
