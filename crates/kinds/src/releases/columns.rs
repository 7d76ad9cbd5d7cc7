//! Where the table of `kubectl get` in a release differs from the one in the kind's row.

use api::core::v1::{Node, ServiceAccount};
use api::features::Features;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::{Value, json};

use crate::kind::DEFAULT_COLUMNS;
use crate::printing::{AGE, NAME, column, name, wide};
use crate::{Column, Kind, Object, changes};

const SERVICE_ACCOUNT: &[Column] = &[NAME, column("Secrets", "string"), AGE];
const DEFINITION: &[Column] = &[
    NAME,
    column("Scope", "string"),
    column("Versions", "string"),
    DEFAULT_COLUMNS[1],
    wide("Group", "string"),
    wide("Kind", "string"),
    wide("ShortNames", "string"),
    wide("Established", "boolean"),
];

#[derive(Clone, Copy)]
pub struct Columns {
    /// `None`: those of the row.
    pub columns: Option<&'static [Column]>,
    /// Changes the row's cells.
    pub adjust: fn(&dyn Object, &mut Vec<Value>),
}

impl Columns {
    pub fn of(kind: &str, features: &Features) -> Option<Self> {
        Some(match kind {
            "ServiceAccount" if !features.includes(changes::NO_SECRETS_COLUMN) => {
                Self { columns: Some(SERVICE_ACCOUNT), adjust: count_secrets }
            }
            "Node" if !features.includes(changes::NODE_ARCHITECTURE_CELL) => {
                Self { columns: None, adjust: |_, cells| hide_architecture(cells) }
            }
            "IngressClass" if !features.includes(changes::DEFAULT_INGRESS_CLASS_CELL) => {
                Self { columns: None, adjust: |object, cells| cells[0] = name(object.meta()) }
            }
            "CustomResourceDefinition" if features.includes(changes::CRD_COLUMNS) => {
                Self { columns: Some(DEFINITION), adjust: describe_definition }
            }
            _ => return None,
        })
    }
}

fn count_secrets(object: &dyn Object, cells: &mut Vec<Value>) {
    cells.insert(1, json!(object.get::<ServiceAccount>().and_then(|account| account.secrets.as_ref()).map_or(0, Vec::len)));
}

fn hide_architecture(cells: &mut [Value]) {
    if let Some((_, Value::String(kernel))) = Node::columns().iter().zip(cells).find(|(column, _)| column.name == "Kernel-Version") {
        kernel.truncate(kernel.rfind(" (").unwrap_or(kernel.len()));
    }
}

fn describe_definition(object: &dyn Object, cells: &mut Vec<Value>) {
    let Some(CustomResourceDefinition { spec, status, .. }) = object.get::<CustomResourceDefinition>() else { return };
    let served = spec.versions.iter().filter(|version| version.served);
    let mut versions: Vec<String> = served.map(|version| version.name.clone() + if version.storage { "(storage)" } else { "" }).collect();
    versions.sort();
    let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_established = conditions.any(|condition| condition.type_ == "Established" && condition.status == "True");
    let short_names = spec.names.short_names.as_deref().unwrap_or_default().join(",");
    cells.splice(1..1, [json!(spec.scope), json!(versions.join(","))]);
    cells.extend([json!(spec.group), json!(spec.names.kind), json!(short_names), json!(is_established)]);
}
