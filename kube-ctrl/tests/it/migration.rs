//! Storage version migration tests, including an API server that gains the StorageVersionMigration kind after
//! the controllers have started.

use super::cluster::{ApiServerVariant, TestCluster};
use super::faults::assert_converges_under_faults;
use futures::FutureExt;
use http::{Method, Request};
use serde_json::{Value, json};

pub(crate) const MIGRATOR: &[&str] = &["storage-version-migrator-controller"];
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";
const WIDGETS: &str = "/apis/example.com/v1/widgets";

pub(crate) async fn send_json(
    cluster: &TestCluster,
    method: Method,
    path: &str,
    body: Value,
) -> kube::Result<Value> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("content-type", kind);
    cluster.client.request(request.body(body.to_string().into_bytes()).unwrap()).await
}

pub(crate) async fn list_items(cluster: &TestCluster, path: &str) -> Option<Vec<Value>> {
    send_json(cluster, Method::GET, path, Value::Null).await.ok()?["items"].as_array().cloned()
}

fn version(name: &str, storage: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({"name": name, "served": true, "storage": storage, "schema": schema, "subresources": {"status": {}}})
}

/// Creates a CRD for the resource at `path`, and `count` custom resources of it.
async fn create_crd_with_objects(
    cluster: &TestCluster,
    path: &str,
    kind: &str,
    count: usize,
    object_spec: Value,
) {
    let [_, _, group, name, plural] = path.split('/').collect::<Vec<_>>()[..] else { panic!("{path}") };
    let metadata = json!({"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    let spec = json!({"group": group, "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version(name, true)]});
    send_json(cluster, Method::POST, CRDS, json!({"metadata": metadata, "spec": spec})).await.unwrap();
    cluster.wait_until(path, || async { list_items(cluster, path).await.is_some() }).await;
    for number in 0..count {
        let object = json!({"apiVersion": format!("{group}/{name}"), "kind": kind, "metadata": {"name": format!("n{number}")}, "spec": object_spec});
        send_json(cluster, Method::POST, path, object).await.unwrap();
    }
}

async fn migrate(cluster: &TestCluster, count: usize) -> String {
    create_crd_with_objects(cluster, WIDGETS, "Widget", count, json!({"size": 1})).await;
    let newer = json!({"spec": {"versions": [version("v1", false), version("v2", true)]}});
    send_json(cluster, Method::PATCH, &format!("{CRDS}/widgets.example.com"), newer).await.unwrap();
    let spec = json!({"resource": {"group": "example.com", "resource": "widgets"}});
    let before = list_items(cluster, WIDGETS).await.unwrap();
    create_crd_with_objects(cluster, MIGRATIONS, "StorageVersionMigration", 1, spec).await;
    let end = || async {
        list_items(cluster, MIGRATIONS).await.unwrap()[0]["status"]["conditions"][1]["type"].clone()
    };
    cluster.wait_until("migrated", || async { end().await == "Succeeded" }).await;
    let after = list_items(cluster, WIDGETS).await.unwrap();
    for (old, new) in before.iter().zip(&after) {
        assert_ne!(old["metadata"]["resourceVersion"], new["metadata"]["resourceVersion"], "{old}");
        assert_eq!(old["spec"], new["spec"]);
    }
    after.len().to_string()
}

#[tokio::test(start_paused = true)]
async fn storage_migration_rewrites_objects_on_every_page() {
    let cluster = TestCluster::bare(ApiServerVariant::Real).await;
    cluster.run_controllers(cluster.client.clone(), MIGRATOR, Default::default()).await;
    assert_eq!(migrate(&cluster, 210).await, "210");
}

#[tokio::test(start_paused = true)]
async fn storage_migration_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Real, MIGRATOR, |cluster| {
        async move { migrate(&cluster, 2).await }.boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn storage_migration_trims_crd_stored_versions() {
    const STABLE: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let cluster = TestCluster::start(ApiServerVariant::Recent, MIGRATOR).await;
    create_crd_with_objects(&cluster, WIDGETS, "Widget", 2, json!({"size": 1})).await;
    let newer = json!({"spec": {"versions": [version("v1", false), version("v2", true)]}});
    send_json(&cluster, Method::PATCH, &format!("{CRDS}/widgets.example.com"), newer).await.unwrap();
    let stored =
        || async { list_items(&cluster, CRDS).await.unwrap()[0]["status"]["storedVersions"].clone() };
    assert_eq!(stored().await, json!(["v1", "v2"]));
    let spec = json!({"resource": {"group": "example.com", "resource": "widgets"}});
    send_json(&cluster, Method::POST, STABLE, json!({"metadata": {"name": "m"}, "spec": spec}))
        .await
        .unwrap();
    let end = || async {
        list_items(&cluster, STABLE).await.unwrap()[0]["status"]["conditions"][1]["type"].clone()
    };
    cluster.wait_until("migrated", || async { end().await == "Succeeded" }).await;
    assert_eq!(stored().await, json!(["v2"]));
}
