//! The ConfigMap `extension-apiserver-authentication`: by it other API servers believe this one and its clients
//! (pkg/controlplane/controller/clusterauthenticationtrust).

use std::collections::BTreeMap;
use std::path::Path;

use api::core::v1::ConfigMap;
use api::meta::v1::ObjectMeta;
use client::Api;
use kube::Client;
use kube::api::PostParams;

use crate::auth::AuthOptions;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "extension-apiserver-authentication";

/// The flags and the current CA files. An unreadable or invalid file is left out, which keeps its published value.
pub fn data(options: &AuthOptions) -> BTreeMap<String, String> {
    let read = |path: &Path| pki::files::read_required(path).ok().filter(|pem| pki::verify::ClientRoots::from_pem(pem).is_ok());
    let mut data = BTreeMap::new();
    data.extend(options.client_ca_file.as_deref().and_then(read).map(|pem| ("client-ca-file".to_owned(), pem)));
    let Some(pem) = options.requestheader_client_ca_file.as_deref().and_then(read) else { return data };
    data.insert("requestheader-client-ca-file".into(), pem);
    let lists = [
        ("allowed-names", &options.requestheader_allowed_names),
        ("username-headers", &options.requestheader_username_headers),
        ("group-headers", &options.requestheader_group_headers),
        ("extra-headers-prefix", &options.requestheader_extra_headers_prefix),
    ];
    data.extend(lists.map(|(name, list)| (format!("requestheader-{name}"), serde_json::json!(list).to_string())));
    if !options.requestheader_uid_headers.is_empty() {
        data.insert("requestheader-uid-headers".into(), serde_json::json!(options.requestheader_uid_headers).to_string());
    }
    data
}

/// Creates the map, or sets what differs; whatever else it has stays.
pub async fn publish(client: &Client, wanted: &BTreeMap<String, String>) -> Result<(), kube::Error> {
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let Some(mut found) = api.get_opt(NAME).await? else {
        let metadata = ObjectMeta { name: Some(NAME.into()), namespace: Some(NAMESPACE.into()), ..ObjectMeta::default() };
        let map = ConfigMap { metadata, data: Some(wanted.clone()), ..ConfigMap::default() };
        return api.create(&PostParams::default(), &map).await.map(drop);
    };
    let data = found.data.get_or_insert_default();
    if wanted.iter().all(|(name, value)| data.get(name) == Some(value)) {
        return Ok(());
    }
    data.extend(wanted.clone());
    api.replace(NAME, &PostParams::default(), &found).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_of_uids_is_told_where_there_is_one() {
        let authority = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(authority.path(), pki::Authority::create("ca", base::clock::now()).unwrap().certificate_pem).unwrap();
        let mut options = AuthOptions { requestheader_client_ca_file: Some(authority.path().into()), ..AuthOptions::default() };
        options.requestheader_uid_headers.clear();
        assert_eq!(data(&options).get("requestheader-uid-headers"), None);
        options.requestheader_uid_headers.push("X-Remote-Uid".into());
        assert_eq!(data(&options)["requestheader-uid-headers"], r#"["X-Remote-Uid"]"#);
    }
}
