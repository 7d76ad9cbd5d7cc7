//! `scale`: the replica count of a workload as an autoscaling/v1 Scale.

use api::StatusError;
use api::autoscaling::v1::Scale;
use bytes::Bytes;
use codec::Codec;
use http::Response;
use kinds::schema::Schema;
use serde_json::{Value, json};

use super::super::call::Call;
use super::super::patch::{Patch, does_not_fit};
use super::super::update::{Current, Updated, check_place, check_uid, update_with};
use super::super::write::Ownership;
use super::super::{body, convert, get, ownership, text};
use super::reply;
use crate::admission::scaled::{scale_of, with_scale};
use crate::transport::body::Body;
use crate::transport::negotiate::Shape;

const API_VERSION: &str = "autoscaling/v1";

pub async fn serve(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    if call.verb == "get" {
        let name = call.name();
        let entry = get::read(call, name).await?.ok_or_else(|| call.not_found(name))?;
        return answer(call, &scale_of(convert::decode(&call.resource, &entry)?.as_ref(), call.resource.row.scale()));
    }
    let ownership = Ownership::Update(call.field_manager());
    let updated = if call.verb == "patch" {
        let patch = Patch::read(call, bytes)?;
        let is_apply = matches!(patch, Patch::Apply { .. }) && call.query.text("fieldManager").is_some();
        let make = &mut move |call: &mut Call, current: &Current| {
            let now = scale_of(current.object.object(), call.resource.row.scale()).encode_value();
            let wanted = match &patch {
                Patch::Apply { config, .. } => kinds::patch::json_merge(&now, config.to_string().as_bytes())?,
                plain => plain.to(&now, "io.k8s.api.autoscaling.v1.Scale")?,
            };
            let mut object = scaled(call, current, decode(call, wanted)?)?;
            if let (Patch::Apply { config, .. }, true) = (&patch, is_apply) {
                object["metadata"]["managedFields"] = owners_after(call, current, config)?;
            }
            call.resource.row.from_value(&object).map_err(StatusError::internal)
        };
        update_with(call, make, if is_apply { Ownership::Embedded } else { ownership }).await?
    } else {
        let wanted: Scale = body::typed(call, bytes, API_VERSION, "Scale")?;
        let make = &mut |call: &mut Call, current: &Current| {
            call.resource.row.from_value(&scaled(call, current, wanted.clone())?).map_err(StatusError::internal)
        };
        update_with(call, make, ownership).await?
    };
    let (Updated::Stored(entry) | Updated::Removed(entry)) = updated;
    let entry = convert::ready_one(&call.core.callouts, &call.resource, entry).await?;
    answer(call, &scale_of(convert::decode(&call.resource, &entry)?.as_ref(), call.resource.row.scale()))
}

/// The count of an applied Scale is applied to the object: it conflicts with those who own the field there.
fn owners_after(call: &Call, current: &Current, scale: &Value) -> Result<Value, StatusError> {
    let unknown =
        Schema::of_kind(API_VERSION, "Scale").and_then(|schema| kinds::check::check_value(scale, schema).problems.into_iter().next());
    if let Some((_, path)) = unknown {
        let message = format!("failed to create typed patch object ({API_VERSION}, Kind=Scale): .{path}: field not declared in schema");
        return Err(kinds::apply::ApplyError::Undeclared(message).into());
    }
    let mut config = json!({});
    if let Some(count) = scale.pointer("/spec/replicas") {
        let names = call.resource.row.scale().spec_replicas.rsplit('/').filter(|name| !name.is_empty());
        config = names.fold(count.clone(), |inner, name| json!({name: inner}));
    }
    config["apiVersion"] = call.resource.api_version.as_str().into();
    config["kind"] = call.info().kind.into();
    let mut live = current.object.to_value();
    kinds::apply::put_owners(&mut live, current.object.owners());
    Ok(ownership::applier(call, &call.field_manager())?.apply(Some(&live), &config, call.query.flag("force"))?["metadata"]["managedFields"]
        .take())
}

/// What a patch has made of a Scale. With another kind it is refused as what does not convert (apimachinery/pkg/runtime/scheme.go, conversion/converter.go).
fn decode(call: &Call, mut patched: Value) -> Result<Scale, StatusError> {
    let (api_version, kind) = (text(&patched, "/apiVersion"), text(&patched, "/kind"));
    if !api_version.is_empty() && !kind.is_empty() && (api_version, kind) != (API_VERSION, "Scale") {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let why = match call.core.objects.info_of(group, version, kind) {
            Some(_) => format!("converting ({version}.{kind}) to (autoscaling.Scale): unknown conversion"),
            None => format!("no kind {kind:?} is registered for version {api_version:?}"),
        };
        return Err(does_not_fit(&why));
    }
    if let Some(schema) = Schema::of_kind(API_VERSION, "Scale") {
        let found = kinds::check::check_value(&patched, schema);
        if let Some(why) = &found.type_error {
            return Err(does_not_fit(why));
        }
        if found.is_loose {
            kinds::read::as_go(&mut patched, schema);
        }
    }
    Scale::decode_value(&patched).map_err(|error| does_not_fit(&error.to_string()))
}

/// As a Table it has columns of its own (printScale in pkg/printers/internalversion).
fn answer(call: &Call, scale: &Scale) -> Result<Response<Body>, StatusError> {
    if !matches!(call.view.shape, Shape::Table(_)) {
        return reply(call, 200, scale);
    }
    let column =
        |name: &str, kind: &str, format: &str| json!({"name": name, "type": kind, "format": format, "description": "", "priority": 0});
    let meta = &scale.metadata;
    let desired = scale.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0);
    let available = scale.status.as_ref().map_or(0, |status| status.replicas);
    let age = kinds::printing::since(meta.creation_timestamp.as_ref(), base::clock::now());
    let table = json!({
        "kind": "Table",
        "apiVersion": call.view.meta,
        "metadata": {"resourceVersion": meta.resource_version},
        "columnDefinitions": [
            column("Name", "string", "name"),
            column("Desired", "integer", ""),
            column("Available", "integer", ""),
            column("Age", "string", ""),
        ],
        "rows": [{"cells": [meta.name, desired, available, age], "object": {"kind": "PartialObjectMetadata", "apiVersion": call.view.meta, "metadata": meta}}],
    });
    reply(call, 200, &table)
}

/// The current object with the wanted count.
fn scaled(call: &Call, current: &Current, mut wanted: Scale) -> Result<Value, StatusError> {
    // Upstream refuses it; with our earlier versions one Scale could serve many objects.
    if let Err(error) = check_place(call, &mut wanted.metadata) {
        call.record.warn([error.message().to_owned()]);
    }
    let replicas = wanted.spec.as_ref().and_then(|s| s.replicas).unwrap_or(0);
    if replicas < 0 {
        let mut errors = api::FieldErrors::default();
        errors.invalid(&api::Path::new("spec").child("replicas"), replicas, "must be greater than or equal to 0");
        return Err(StatusError::invalid("autoscaling", "Scale", call.name(), &errors));
    }
    check_uid(call, wanted.metadata.uid.as_deref(), current.object.meta().uid.as_deref())?;
    let mut value = with_scale(current.object.object(), call.resource.row.scale(), &json!({"spec": {"replicas": replicas}}));
    match wanted.metadata.resource_version.as_deref().filter(|v| !v.is_empty()) {
        Some(version) => value["metadata"]["resourceVersion"] = Value::from(version),
        None => {
            if let Some(meta) = value["metadata"].as_object_mut() {
                meta.remove("resourceVersion");
            }
        }
    }
    Ok(value)
}
