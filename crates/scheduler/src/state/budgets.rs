//! PodDisruptionBudgets as preemption reads them: how many pods may still go.

use std::collections::{BTreeMap, HashMap};

use api::policy::v1::PodDisruptionBudget;
use api::selector::Selector;
use client::labels::SelectorIndex;
use client::{Delta, ObjectKey, key_of};

use super::pod::PodInfo;

struct Budget {
    selector: Selector,
    allowed: i32,
    /// Names of pods whose eviction is counted already.
    disrupted: Vec<String>,
}

#[derive(Default)]
pub struct Budgets {
    budgets: HashMap<ObjectKey, Budget>,
    index: SelectorIndex<ObjectKey>,
}

impl Budgets {
    pub fn is_empty(&self) -> bool {
        self.budgets.is_empty()
    }

    pub fn changed(&mut self, delta: &Delta<PodDisruptionBudget>) {
        let key = key_of(&**delta.object());
        let Some(budget) = delta.current() else {
            self.budgets.remove(&key);
            self.index.remove(&key);
            return;
        };
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        // One without a selector, or with an empty one, is about no pod here (default_preemption.go).
        let selector =
            selector.and_then(|selector| Selector::from_label_selector(selector).ok()).filter(|selector| !selector.is_everything());
        let status = budget.status.as_ref();
        let budget = Budget {
            selector: selector.unwrap_or_else(Selector::nothing),
            allowed: status.and_then(|status| status.disruptions_allowed).unwrap_or(0),
            disrupted: status.and_then(|status| status.disrupted_pods.as_ref()).into_iter().flat_map(BTreeMap::keys).cloned().collect(),
        };
        self.index.insert(key.clone(), &key.namespace, budget.selector.requirements());
        self.budgets.insert(key, budget);
    }

    /// Of pods in the order in which they would go: whether it goes against a budget.
    pub fn violations(&self, pods: &[std::sync::Arc<PodInfo>]) -> Vec<bool> {
        let mut left: HashMap<ObjectKey, i32> = HashMap::new();
        let mut violates = |pod: &PodInfo| {
            let mut broken = false;
            for key in self.index.candidates(&pod.key.namespace, pod.labels()) {
                let budget = &self.budgets[&key];
                let concerns = key.namespace == pod.key.namespace
                    && pod.labels().is_some_and(|labels| !labels.is_empty() && budget.selector.matches(labels))
                    && !budget.disrupted.contains(&pod.key.name);
                if concerns {
                    let allowed = left.entry(key).or_insert(budget.allowed);
                    *allowed -= 1;
                    broken |= *allowed < 0;
                }
            }
            broken
        };
        pods.iter().map(|pod| violates(pod)).collect()
    }
}
