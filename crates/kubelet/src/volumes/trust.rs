//! The trust anchors of ClusterTrustBundles as a file (pkg/kubelet/clustertrustbundle): one bundle by its name, or all of a signer.

use api::certificates::v1beta1::ClusterTrustBundle;
use api::core::v1::ClusterTrustBundleProjection;
use api::selector::Selector;
use client::Api;
use kube::api::ListParams;

use crate::context::Context;
use crate::objects::{api_text, has_reason};

/// Every certificate once, and nothing else.
fn merged(bundles: &[ClusterTrustBundle]) -> Result<String, String> {
    let mut known = Vec::new();
    for bundle in bundles {
        let found = pki::certificate::bundle_from_pem(&bundle.spec.trust_bundle).map_err(|error| error.to_string())?;
        for certificate in found {
            if !known.contains(&certificate) {
                known.push(certificate);
            }
        }
    }
    Ok(known.iter().map(|certificate| pki::certificate::to_pem(certificate)).collect())
}

/// Those of the signer that the labels select. Without a selector none is meant, with an empty one all are.
fn selected(all: Vec<ClusterTrustBundle>, source: &ClusterTrustBundleProjection) -> Result<Vec<ClusterTrustBundle>, String> {
    let Some(selector) = &source.label_selector else { return Ok(Vec::new()) };
    let selector = Selector::from_label_selector(selector).map_err(|error| error.to_string())?;
    let is_meant = |bundle: &ClusterTrustBundle| {
        bundle.spec.signer_name == source.signer_name && selector.matches_opt(bundle.metadata.labels.as_ref())
    };
    let mut found: Vec<_> = all.into_iter().filter(is_meant).collect();
    // The file is written again only when it changes.
    found.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    Ok(found)
}

pub async fn anchors(context: &Context, source: &ClusterTrustBundleProjection) -> Result<String, String> {
    let api = Api::<ClusterTrustBundle>::all(context.client.clone());
    let (bundles, what) = match &source.name {
        Some(name) => {
            let found = match api.get(name).await {
                Ok(bundle) => vec![bundle],
                Err(error) if has_reason(&error, "NotFound") => Vec::new(),
                Err(error) => return Err(format!("failed to fetch ClusterTrustBundle {name:?}: {}", api_text(&error))),
            };
            (found, format!("ClusterTrustBundle {name:?} not found"))
        }
        None => {
            let signer = source.signer_name.as_deref().unwrap_or_default();
            let all = api.list(&ListParams::default().fields(&format!("spec.signerName={signer}"))).await;
            let all = all.map_err(|error| format!("failed to list ClusterTrustBundles of {signer:?}: {}", api_text(&error)))?;
            (selected(all.items, source)?, "combination of signerName and labelSelector matched zero ClusterTrustBundles".into())
        }
    };
    if bundles.is_empty() && source.optional != Some(true) {
        return Err(what);
    }
    merged(&bundles)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bundles_are_selected_and_merged() {
        let now = base::clock::now();
        let anchor = |name: &str| pki::Authority::create(name, now).unwrap().certificate_pem;
        let (one, two) = (anchor("one"), anchor("two"));
        let bundle = |name: &str, signer: &str, label: &str, pem: String| {
            let bundle = json!({"metadata": {"name": name, "labels": {"l": label}}, "spec": {"signerName": signer, "trustBundle": pem}});
            serde_json::from_value::<ClusterTrustBundle>(bundle).unwrap()
        };
        let all = vec![
            bundle("s:b", "e/s", "x", format!("a comment\n{one}{two}")),
            bundle("s:a", "e/s", "x", two.clone()),
            bundle("s:c", "e/s", "y", one.clone()),
            bundle("o:a", "e/o", "x", one.clone()),
        ];
        let check = |selector: serde_json::Value, names: &[&str]| {
            let source = json!({"signerName": "e/s", "path": "p", "labelSelector": selector});
            let found = selected(all.clone(), &serde_json::from_value(source).unwrap()).unwrap();
            assert_eq!(found.iter().filter_map(|bundle| bundle.metadata.name.as_deref()).collect::<Vec<_>>(), names);
            found
        };
        check(json!(null), &[]);
        check(json!({}), &["s:a", "s:b", "s:c"]);
        let found = check(json!({"matchLabels": {"l": "x"}}), &["s:a", "s:b"]);
        assert_eq!(merged(&found).unwrap(), format!("{two}{one}"));
    }
}
