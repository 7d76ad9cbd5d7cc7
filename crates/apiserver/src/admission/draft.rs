//! An object while it is being written: typed for the rules of its kind, JSON for whoever is asked about it, which may put another one in its place.

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use api::features::Features;
use api::meta::v1::ObjectMeta;
use codec::Codec;
use k8s_openapi::Metadata;
use kinds::apply::Owners;
use kinds::{DecodeError, Object, RowRef};
use serde_json::Value;

use super::scaled;

type Read = fn(&Value) -> Result<Box<dyn Object>, DecodeError>;

/// What the object's JSON is of.
#[derive(Clone)]
enum Form {
    /// An object of the row.
    Whole(RowRef),
    /// The Scale of an object of the row.
    Scale(RowRef),
    /// The body of a subresource, which has a type of its own.
    Part(Read),
}

pub struct Draft {
    form: Form,
    object: Box<dyn Object>,
    /// The list of who owns which fields, where the object does not have it in itself.
    owners: Option<Owners>,
    /// Made when it is first asked for.
    json: OnceLock<Arc<Value>>,
}

impl Draft {
    /// As requests to the row's `subresource` see it.
    pub fn new(row: RowRef, subresource: &str, object: Box<dyn Object>) -> Self {
        let form = if subresource == "scale" { Form::Scale(row) } else { Form::Whole(row) };
        Self { form, object, owners: None, json: OnceLock::new() }
    }

    /// The body of a subresource: a Binding, an Eviction, a TokenRequest.
    pub fn part<T>(body: T) -> Self
    where
        T: Metadata<Ty = ObjectMeta> + Codec + Clone + Send + Sync + 'static,
    {
        let read: Read = |value| match T::decode_value(value) {
            Ok(body) => Ok(Box::new(Part(body))),
            Err(error) => Err(DecodeError(codec::without_place(&error))),
        };
        Self { form: Form::Part(read), object: Box::new(Part(body)), owners: None, json: OnceLock::new() }
    }

    /// The options of a stream: PodExecOptions and the like.
    pub fn options(value: Value) -> Self {
        let read: Read = |value| Ok(Box::new(Options { value: value.clone(), meta: ObjectMeta::default() }));
        let object = Options { value, meta: ObjectMeta::default() };
        Self { form: Form::Part(read), object: Box::new(object), owners: None, json: OnceLock::new() }
    }

    /// With apiVersion and kind, as upstream would write it.
    pub fn json(&self) -> &Arc<Value> {
        self.json.get_or_init(|| {
            let value = match &self.form {
                Form::Whole(row) => {
                    let mut value = self.object.to_value();
                    kinds::omit::empties(&mut value, row.schema());
                    kinds::apply::put_owners(&mut value, self.owners.as_ref());
                    value
                }
                Form::Scale(row) => scaled::scale_of(self.object.as_ref(), row.scale()).encode_value(),
                Form::Part(_) => self.object.to_value(),
            };
            Arc::new(value)
        })
    }

    /// Puts another object in its place, as `json` has it, and fills what that leaves out.
    pub fn replace(&mut self, json: Value, features: &Features) -> Result<(), DecodeError> {
        self.object = match &self.form {
            Form::Whole(row) => {
                let mut object = row.from_value(&json)?;
                row.default_fields(object.as_mut(), features);
                self.owners = kinds::apply::take_owners(object.as_mut());
                object
            }
            Form::Scale(row) => row.from_value(&scaled::with_scale(self.object.as_ref(), row.scale(), &json))?,
            Form::Part(read) => read(&json)?,
        };
        self.json.take();
        Ok(())
    }

    pub fn owners(&self) -> Option<&Owners> {
        self.owners.as_ref()
    }

    pub fn set_owners(&mut self, owners: Option<Owners>) {
        self.json.take();
        self.owners = owners;
    }

    pub fn object(&self) -> &dyn Object {
        self.object.as_ref()
    }

    /// What it holds by now may be changed.
    pub fn object_mut(&mut self) -> &mut dyn Object {
        self.json.take();
        self.object.as_mut()
    }
}

impl Clone for Draft {
    fn clone(&self) -> Self {
        Self { form: self.form.clone(), object: self.object.clone_object(), owners: self.owners.clone(), json: self.json.clone() }
    }
}

impl Deref for Draft {
    type Target = dyn Object;

    fn deref(&self) -> &Self::Target {
        self.object()
    }
}

impl DerefMut for Draft {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.object_mut()
    }
}

/// A body that is no row's object. Asked for its type, it is the body itself.
#[derive(Clone)]
struct Part<T>(T);

impl<T> Object for Part<T>
where
    T: Metadata<Ty = ObjectMeta> + Codec + Clone + Send + Sync + 'static,
{
    fn meta(&self) -> &ObjectMeta {
        self.0.metadata()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.metadata_mut()
    }

    fn to_json(&self) -> Vec<u8> {
        self.0.encode()
    }

    fn to_value(&self) -> Value {
        self.0.encode_value()
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        &self.0
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        &mut self.0
    }
}

#[derive(Clone)]
struct Options {
    value: Value,
    /// They have none.
    meta: ObjectMeta,
}

impl Object for Options {
    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }

    fn to_json(&self) -> Vec<u8> {
        self.value.to_string().into_bytes()
    }

    fn to_value(&self) -> Value {
        self.value.clone()
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

#[cfg(test)]
mod tests {
    use api::apps::v1::Deployment;
    use api::core::v1::Binding;
    use serde_json::json;

    use super::*;

    fn deployment() -> Box<dyn Object> {
        let row = kinds::find("apps", "v1", "deployments").unwrap();
        row.from_value(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": {"replicas": 2,
            "selector": {"matchLabels": {"a": "b"}}, "template": {}}}))
            .unwrap()
    }

    #[test]
    fn json_follows_the_object() {
        let row = kinds::find("apps", "v1", "deployments").unwrap();
        let mut draft = Draft::new(row.into(), "", deployment());
        assert_eq!(draft.json()["spec"]["replicas"], 2);
        draft.get_mut::<Deployment>().unwrap().spec.replicas = Some(3);
        assert_eq!(draft.json()["spec"]["replicas"], 3);
        let mut other = Value::clone(draft.json());
        other["spec"]["replicas"] = Value::Null;
        draft.replace(other, &Features::default()).unwrap();
        assert_eq!(draft.get::<Deployment>().unwrap().spec.replicas, Some(1), "the default");
        assert!(draft.replace(json!({"spec": 5}), &Features::default()).is_err());
    }

    #[test]
    fn a_scale_changes_only_the_count() {
        let row = kinds::find("apps", "v1", "deployments").unwrap();
        let mut draft = Draft::new(row.into(), "scale", deployment());
        let mut scale = Value::clone(draft.json());
        assert_eq!((&scale["kind"], &scale["spec"]["replicas"], &scale["status"]["selector"]), (&json!("Scale"), &json!(2), &json!("a=b")));
        scale["spec"]["replicas"] = 7.into();
        draft.replace(scale, &Features::default()).unwrap();
        let deployment = draft.get::<Deployment>().unwrap();
        assert_eq!((deployment.spec.replicas, deployment.metadata.name.as_deref()), (Some(7), Some("a")));
    }

    #[test]
    fn parts_are_their_own_type() {
        let mut draft = Draft::part(Binding::default());
        draft.replace(json!({"metadata": {"name": "p"}, "target": {"name": "n"}}), &Features::default()).unwrap();
        assert_eq!(draft.get::<Binding>().unwrap().target.name.as_deref(), Some("n"));
        assert_eq!((&draft.json()["kind"], draft.meta().name.as_deref()), (&json!("Binding"), Some("p")));
    }
}
