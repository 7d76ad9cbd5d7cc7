//! LimitRange.

use std::collections::BTreeMap;

use api::core::v1::LimitRange;
use api::features::Features;
use api::{FieldErrors, Quantity};

use crate::defaults::resource_list;
use crate::kind::{Kind, KindInfo};
use crate::validation::limit_ranges;

impl Kind for LimitRange {
    const INFO: KindInfo = KindInfo {
        singular: "limitrange",
        short_names: &["limits"],
        schema: "io.k8s.api.core.v1.LimitRange",
        create_on_update: true,
        ..KindInfo::of::<Self>()
    };

    /// What has a limit has it as default too (pkg/apis/core/v1/defaults.go: SetDefaults_LimitRangeItem).
    fn default_fields(&mut self, _: &Features) {
        for item in &mut self.spec.get_or_insert_default().limits {
            for list in [&mut item.max, &mut item.min, &mut item.default, &mut item.default_request, &mut item.max_limit_request_ratio] {
                resource_list(list);
            }
            if item.type_ == "Container" {
                let fill = |list: &mut Option<BTreeMap<String, Quantity>>, from: &Option<BTreeMap<String, Quantity>>| {
                    let list = list.get_or_insert_default();
                    for (name, amount) in from.iter().flatten() {
                        list.entry(name.clone()).or_insert_with(|| amount.clone());
                    }
                };
                fill(&mut item.default, &item.max);
                fill(&mut item.default_request, &item.default);
                fill(&mut item.default_request, &item.min);
            }
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        limit_ranges::limit_range(errors, self);
    }
}
