//! What resources the API server has, for the controllers that work on all of them.

use std::collections::HashSet;
use std::time::Duration;

use client::watch::{Step, follow};
use client::{Api, Client, Selection};
use kube::core::discovery::ApiResource;
use kube::core::{DynamicObject, GroupVersionKind, PartialObjectMeta};
use tokio::sync::Notify;

/// Definitions come by the dozen, and each look at discovery reads all of it.
const GATHER: Duration = Duration::from_millis(200);
/// The server that answers may have heard of a definition later than the one that told of it.
const CATCH_UP: Duration = Duration::from_secs(2);

/// An object of which only the metadata was asked for.
pub type Metadata = PartialObjectMeta<DynamicObject>;

#[derive(Clone, Debug)]
pub struct Resource {
    pub api: ApiResource,
    pub namespaced: bool,
    pub verbs: Vec<String>,
}

impl Resource {
    pub fn can(&self, verb: &str) -> bool {
        self.verbs.iter().any(|known| known == verb)
    }

    pub fn in_namespace(&self, client: &Client, namespace: &str) -> Api<Metadata> {
        if self.namespaced { Api::namespaced_with(client.clone(), namespace, &self.api) } else { Api::all_with(client.clone(), &self.api) }
    }

    pub fn everywhere(&self, client: &Client) -> Api<Metadata> {
        Api::all_with(client.clone(), &self.api)
    }

    /// `deployments.apps`, for people.
    pub fn title(&self) -> String {
        if self.api.group.is_empty() { self.api.plural.clone() } else { format!("{}.{}", self.api.plural, self.api.group) }
    }
}

/// Every resource once, at its group's most preferred version that has it.
pub async fn resources(client: &Client) -> Result<Vec<Resource>, kube::Error> {
    resources_and_gaps(client).await.map(|(found, _)| found)
}

/// The same, with the versions of groups whose server does not answer: what they have is not known.
pub async fn resources_and_gaps(client: &Client) -> Result<(Vec<Resource>, Vec<String>), kube::Error> {
    let (mut found, mut gaps): (Vec<Resource>, Vec<String>) = Default::default();
    let mut seen = HashSet::new();
    for list in [client.list_core_api_versions_aggregated().await?, client.list_api_groups_aggregated().await?] {
        for group in list.items {
            let name = group.metadata.and_then(|meta| meta.name).unwrap_or_default();
            for version in group.versions {
                let version_name = version.version.unwrap_or_default();
                if version.freshness.as_deref() == Some("Stale") {
                    gaps.push(format!("{name}/{version_name}"));
                }
                for resource in version.resources {
                    let plural = resource.resource.unwrap_or_default();
                    if !seen.insert((name.clone(), plural.clone())) {
                        continue;
                    }
                    let api_version = if name.is_empty() { version_name.clone() } else { format!("{name}/{version_name}") };
                    let kind = resource.response_kind.and_then(|kind| kind.kind).unwrap_or_default();
                    let api = ApiResource { group: name.clone(), version: version_name.clone(), api_version, kind, plural };
                    found.push(Resource { api, namespaced: resource.scope.as_deref() == Some("Namespaced"), verbs: resource.verbs });
                }
            }
        }
    }
    Ok((found, gaps))
}

/// Calls `changed` when the API may have other resources than before, for ever: they come and go with CustomResourceDefinitions and APIServices.
pub async fn follow_changes(client: &Client, changed: impl Fn()) {
    let heard = &Notify::new();
    let listen = async |group: &str, kind: &str| {
        let all = Api::<Metadata>::all_with(client.clone(), &ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind)));
        let step = |step| {
            if matches!(step, Step::Applied(_) | Step::Deleted(_) | Step::Complete) {
                heard.notify_one();
            }
        };
        follow(&all, &Selection::default(), step).await;
    };
    let tell = async {
        loop {
            heard.notified().await;
            loop {
                tokio::time::sleep(GATHER).await;
                changed();
                if tokio::time::timeout(CATCH_UP, heard.notified()).await.is_err() {
                    break;
                }
            }
            changed();
        }
    };
    tokio::join!(listen("apiextensions.k8s.io", "CustomResourceDefinition"), listen("apiregistration.k8s.io", "APIService"), tell);
}
