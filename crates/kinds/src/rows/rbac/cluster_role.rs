//! ClusterRole.

use api::features::Features;
use api::rbac::v1::ClusterRole;
use api::{FieldErrors, Path};

use super::rules;
use crate::kind::{Kind, KindInfo, NameRule, Scope};

impl Kind for ClusterRole {
    const INFO: KindInfo = KindInfo {
        singular: "clusterrole",
        scope: Scope::Cluster,
        schema: "io.k8s.api.rbac.v1.ClusterRole",
        name_rule: NameRule::PathSegment,
        create_on_update: true,
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        rules::rules(errors, &Path::new("rules"), self.rules.as_deref().unwrap_or_default(), true);
        let selectors = self.aggregation_rule.as_ref().map(|rule| rule.cluster_role_selectors.as_ref().map_or(0, Vec::len));
        if selectors == Some(0) {
            let path = Path::new("aggregationRule").child("clusterRoleSelectors");
            errors.required(&path, "at least one clusterRoleSelector required if aggregationRule is non-nil");
        }
        for (index, selector) in self.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten()).enumerate() {
            let path = Path::new("aggregationRule").child("clusterRoleSelectors").index(index);
            let before = errors.0.len();
            crate::validation::selectors::label_selector(errors, &path, Some(selector));
            if errors.0.len() > before {
                errors.invalid(&path, &serde_json::Value::Null, "invalid label selector.");
            }
        }
    }
}
