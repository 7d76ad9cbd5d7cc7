//! The fields of every type that k8s-openapi has, as `build.rs` found them in its source.

use k8s_openapi::Resource;

use crate::part::{About, AnyPart, Fields, Part, Slot, View};

include!(concat!(env!("OUT_DIR"), "/types.rs"));
