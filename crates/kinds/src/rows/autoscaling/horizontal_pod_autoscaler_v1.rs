//! HorizontalPodAutoscaler of autoscaling/v1: stored as v2.

use api::FieldErrors;
use api::autoscaling::v1::HorizontalPodAutoscaler;
use api::autoscaling::v2;
use api::features::{Features, Gate};
use codec::Codec;
use serde_json::Value;

use super::conversion;
use crate::defaults::{next_generation, set};
use crate::kind::{Column, Kind, KindInfo, Subresource};

impl Kind for HorizontalPodAutoscaler {
    const INFO: KindInfo = KindInfo {
        singular: "horizontalpodautoscaler",
        short_names: &["hpa"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        stored_as: Some(("autoscaling", "v2", "horizontalpodautoscalers")),
        schema: "io.k8s.api.autoscaling.v1.HorizontalPodAutoscaler",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        set(&mut self.spec.min_replicas, 1);
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, features: &Features) {
        self.status = Some(Default::default());
        if features.has(Gate::HPAGeneration) {
            self.metadata.generation = Some(1);
        }
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        self.status.clone_from(&old.status);
        if features.has(Gate::HPAGeneration) && as_v2(self).spec != as_v2(old).spec {
            next_generation(&mut self.metadata);
        }
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        as_v2(self).validate(errors, features);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        as_v2(self).validate_status_update(&as_v2(old), errors, features);
    }

    fn from_stored(stored: Value) -> Value {
        conversion::to_v1(stored)
    }

    fn to_stored(own: Value) -> Value {
        conversion::to_v2(own)
    }

    fn columns() -> &'static [Column] {
        v2::HorizontalPodAutoscaler::columns()
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        as_v2(self).cells(now)
    }
}

/// Rules and cells are those of what is stored, which has the metrics in annotations too.
fn as_v2(own: &HorizontalPodAutoscaler) -> v2::HorizontalPodAutoscaler {
    let mut stored = v2::HorizontalPodAutoscaler::decode_value(&conversion::to_v2(own.encode_value())).unwrap_or_default();
    super::horizontal_pod_autoscaler::default_spec(&mut stored.spec);
    stored
}
