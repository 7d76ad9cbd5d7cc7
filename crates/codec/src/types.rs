//! The fields of every type that k8s-openapi has, as `build.rs` found them in its source.

use k8s_openapi::Resource;

use crate::part::{About, AnyPart, Fields, Part, Slot, View};

/// A type that wraps any JSON value.
macro_rules! free {
    ($type:path) => {
        impl Part for $type {
            fn zero() -> Self {
                Self(serde_json::Value::Null)
            }

            fn view(&self) -> View<'_> {
                View::Json(&self.0)
            }

            fn slot(&mut self) -> Slot<'_> {
                Slot::Json(&mut self.0)
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/types.rs"));
