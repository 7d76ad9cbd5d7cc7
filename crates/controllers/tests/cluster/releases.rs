//! The controllers with the APIs and default roles of other releases.

use super::*;

fn dynamic(cluster: &Cluster, group: &str, version: &str, kind: &str) -> Api<DynamicObject> {
    Api::all_with(cluster.client.clone(), &ApiResource::from_gvk(&kube::core::GroupVersionKind::gvk(group, version, kind)))
}

async fn create(api: &Api<DynamicObject>, object: serde_json::Value) -> kube::Result<DynamicObject> {
    api.create(&PostParams::default(), &serde_json::from_value(object).expect("an object")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_becomes_available_in_the_oldest_release() {
    let cluster = cluster_of(Release::OLDEST, None, async |_| {}).await;
    cluster.create::<Deployment>(deployment("web", 2, "one")).await;
    let status = async || cluster.api::<Deployment>().get("web").await.unwrap().status.unwrap_or_default();
    wait_for("available replicas", async || status().await.available_replicas == Some(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trust_bundle_is_published_and_a_migration_retires_a_stored_version() {
    let cluster = cluster_of(Release::of(37), None, async |_| {}).await;
    let bundles = dynamic(&cluster, "certificates.k8s.io", "v1", "ClusterTrustBundle");
    wait_for("the bundle", async || bundles.list(&ListParams::default()).await.unwrap().items.len() == 1).await;

    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions =
        |stored: &str| ["v1", "v2"].map(|name| json!({"name": name, "served": true, "storage": name == stored, "schema": schema}));
    let spec =
        json!({"group": "a.example", "scope": "Cluster", "names": {"kind": "Thing", "plural": "things"}, "versions": versions("v1")});
    let (definitions, name) = (dynamic(&cluster, "apiextensions.k8s.io", "v1", "CustomResourceDefinition"), "things.a.example");
    create(&definitions, json!({"metadata": {"name": name}, "spec": spec})).await.unwrap();
    let things = dynamic(&cluster, "a.example", "v1", "Thing");
    wait_for("a thing", async || {
        create(&things, json!({"apiVersion": "a.example/v1", "kind": "Thing", "metadata": {"name": "t"}})).await.is_ok()
    })
    .await;
    let before = things.get("t").await.unwrap().resource_version();
    definitions.patch(name, &PatchParams::default(), &Patch::Merge(json!({"spec": {"versions": versions("v2")}}))).await.unwrap();

    let migrations = dynamic(&cluster, "storagemigration.k8s.io", "v1", "StorageVersionMigration");
    create(&migrations, json!({"metadata": {"name": "m"}, "spec": {"resource": {"group": "a.example", "resource": "things"}}}))
        .await
        .unwrap();
    wait_for("success", async || migrations.get("m").await.unwrap().data["status"]["conditions"][1]["type"] == "Succeeded").await;
    assert_eq!(definitions.get(name).await.unwrap().data["status"]["storedVersions"], json!(["v2"]));
    assert_ne!(things.get("t").await.unwrap().resource_version(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_gets_a_pod_group_in_each_api() {
    let gang = json!({"schedulingPolicy": {"gang": {}}});
    for (release, version, scheduling) in [(36, "v1alpha2", None), (37, "v1beta1", Some(gang))] {
        let cluster = cluster_of(Release::of(release), Some("GenericWorkload,WorkloadWithJob"), async |_| {}).await;
        cluster
            .create::<Job>(job("gang", json!({"parallelism": 2, "completions": 2, "completionMode": "Indexed", "scheduling": scheduling})))
            .await;
        wait_for("the pods", async || cluster.count::<Pod>().await == 2).await;
        let groups = dynamic(&cluster, "scheduling.k8s.io", version, "PodGroup").list(&ListParams::default()).await.unwrap();
        assert_eq!(groups.items[0].data["spec"]["schedulingPolicy"]["gang"]["minCount"], 2);
    }
}
