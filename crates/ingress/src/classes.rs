//! Which IngressClasses this controller serves, and which Ingresses belong to them.

use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use api::networking::v1::{Ingress, IngressClass};
use client::{Api, Client};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use crate::nginx::Policy;
use crate::{CLASS, CONTROLLER};

const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Marks the classes of `--ingress-nginx-class`, whose `spec.controller` is immutable.
const ADOPTED: &str = "oxikube.io/replaces-ingress-nginx";
const NGINX_CONTROLLER: &str = "k8s.io/ingress-nginx";

/// Whose defaults apply.
#[derive(Clone, Copy, PartialEq)]
pub enum Profile {
    Oxikube,
    Nginx,
}

fn annotation<'m>(meta: &'m ObjectMeta, key: &str) -> Option<&'m str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

fn is_marked(class: &IngressClass, key: &str) -> bool {
    annotation(&class.metadata, key) == Some("true")
}

/// `None` for another controller's Ingress.
pub fn profile(ingress: &Ingress, classes: &[Arc<IngressClass>]) -> Option<Profile> {
    let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
    let named = named.or(annotation(&ingress.metadata, "kubernetes.io/ingress.class"));
    // As in admission, the newest default wins, so ours yields to one that is installed later.
    let created = |class: &Arc<IngressClass>| class.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let newest = classes.iter().filter(|class| is_marked(class, DEFAULT)).filter_map(created).max();
    let is_default = |class: &Arc<IngressClass>| is_marked(class, DEFAULT) && created(class) == newest;
    let mut own = classes.iter().filter(|class| if named.is_some() { class.metadata.name.as_deref() == named } else { is_default(class) });
    if own.clone().any(|class| is_marked(class, ADOPTED)) {
        return Some(Profile::Nginx);
    }
    own.any(|class| class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER)).then_some(Profile::Oxikube)
}

pub fn has_adopted(classes: &[Arc<IngressClass>]) -> bool {
    classes.iter().any(|class| is_marked(class, ADOPTED))
}

/// What the API server tells the author of an Ingress that this controller will not serve as written.
pub fn warnings(ingress: &Ingress, classes: &[Arc<IngressClass>]) -> Vec<String> {
    profile(ingress, classes).map(|_| Policy::new(Arc::new(ingress.clone()), None, None).warnings).unwrap_or_default()
}

async fn create(client: &Client, name: &str, controller: &str, mark: Option<&str>) -> kube::Result<()> {
    let mut class = IngressClass::default();
    class.metadata.name = Some(name.into());
    class.metadata.annotations = mark.map(|key| [(key.to_owned(), "true".to_owned())].into());
    class.spec.get_or_insert_default().controller = Some(controller.into());
    match Api::<IngressClass>::all(client.clone()).create(&PostParams::default(), &class).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// It becomes the default unless there is one already.
pub async fn ensure_own(client: &Client, classes: &[Arc<IngressClass>]) -> kube::Result<()> {
    create(client, CLASS, CONTROLLER, Some(DEFAULT).filter(|key| !classes.iter().any(|class| is_marked(class, key)))).await
}

/// Marks the `wanted` classes and unmarks the others. Runs only at startup, so that control planes with different settings do not fight.
pub async fn adopt(client: &Client, classes: &[Arc<IngressClass>], wanted: &[String]) -> kube::Result<()> {
    for class in classes {
        let name = class.metadata.name.clone().unwrap_or_default();
        if is_marked(class, ADOPTED) != wanted.contains(&name) {
            mark(client, &name, wanted.contains(&name)).await?;
        }
    }
    Ok(())
}

async fn mark(client: &Client, name: &str, is_adopted: bool) -> kube::Result<()> {
    let patch = json!({"metadata": {"annotations": {ADOPTED: is_adopted.then_some("true")}}});
    Api::<IngressClass>::all(client.clone()).patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Uninstalling ingress-nginx deletes its class, and a user's class that replaces ours lacks the mark.
pub async fn create_missing(client: &Client, classes: &[Arc<IngressClass>], wanted: &[String]) -> kube::Result<()> {
    for name in wanted {
        match classes.iter().find(|class| class.metadata.name.as_ref() == Some(name)) {
            None => create(client, name, NGINX_CONTROLLER, Some(ADOPTED)).await?,
            Some(class) if !is_marked(class, ADOPTED) => mark(client, name, true).await?,
            Some(_) => {}
        }
    }
    Ok(())
}
