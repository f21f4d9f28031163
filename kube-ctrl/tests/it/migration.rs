//! Migrations of stored versions, at a server that gets the kind when the controllers run already.

use super::cluster::{Cluster, Server};
use super::trouble::survive;
use futures::FutureExt;
use http::{Method, Request};
use serde_json::{Value, json};

pub(crate) const MIGRATOR: &[&str] = &["storage-version-migrator-controller"];
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";
const WIDGETS: &str = "/apis/example.com/v1/widgets";

pub(crate) async fn call(cluster: &Cluster, method: Method, path: &str, body: Value) -> kube::Result<Value> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("content-type", kind);
    cluster.client.request(request.body(body.to_string().into_bytes()).unwrap()).await
}

pub(crate) async fn items(cluster: &Cluster, path: &str) -> Option<Vec<Value>> {
    call(cluster, Method::GET, path, Value::Null).await.ok()?["items"].as_array().cloned()
}

fn version(name: &str, storage: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({"name": name, "served": true, "storage": storage, "schema": schema, "subresources": {"status": {}}})
}

/// Defines the kind at a path, and makes so many objects of it.
async fn define(cluster: &Cluster, path: &str, kind: &str, count: usize, wanted: Value) {
    let [_, _, group, name, plural] = path.split('/').collect::<Vec<_>>()[..] else { panic!("{path}") };
    let metadata = json!({"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    let spec = json!({"group": group, "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version(name, true)]});
    call(cluster, Method::POST, DEFINITIONS, json!({"metadata": metadata, "spec": spec})).await.unwrap();
    cluster.until(path, || async { items(cluster, path).await.is_some() }).await;
    for number in 0..count {
        let object = json!({"apiVersion": format!("{group}/{name}"), "kind": kind, "metadata": {"name": format!("n{number}")}, "spec": wanted});
        call(cluster, Method::POST, path, object).await.unwrap();
    }
}

async fn migrate(cluster: &Cluster, count: usize) -> String {
    define(cluster, WIDGETS, "Widget", count, json!({"size": 1})).await;
    let newer = json!({"spec": {"versions": [version("v1", false), version("v2", true)]}});
    call(cluster, Method::PATCH, &format!("{DEFINITIONS}/widgets.example.com"), newer).await.unwrap();
    let wanted = json!({"resource": {"group": "example.com", "resource": "widgets"}});
    let before = items(cluster, WIDGETS).await.unwrap();
    define(cluster, MIGRATIONS, "StorageVersionMigration", 1, wanted).await;
    let end =
        || async { items(cluster, MIGRATIONS).await.unwrap()[0]["status"]["conditions"][1]["type"].clone() };
    cluster.until("migrated", || async { end().await == "Succeeded" }).await;
    let after = items(cluster, WIDGETS).await.unwrap();
    for (old, new) in before.iter().zip(&after) {
        assert_ne!(old["metadata"]["resourceVersion"], new["metadata"]["resourceVersion"], "{old}");
        assert_eq!(old["spec"], new["spec"]);
    }
    after.len().to_string()
}

#[tokio::test(start_paused = true)]
async fn every_page_is_written_anew() {
    let cluster = Cluster::bare(Server::Real).await;
    cluster.run_controllers(cluster.client.clone(), MIGRATOR, Default::default()).await;
    assert_eq!(migrate(&cluster, 210).await, "210");
}

#[tokio::test(start_paused = true)]
async fn a_migration_survives() {
    survive(Server::Real, MIGRATOR, |cluster| async move { migrate(&cluster, 2).await }.boxed()).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_migration_one_version_is_stored() {
    const STABLE: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let cluster = Cluster::start(Server::Recent, MIGRATOR).await;
    define(&cluster, WIDGETS, "Widget", 2, json!({"size": 1})).await;
    let newer = json!({"spec": {"versions": [version("v1", false), version("v2", true)]}});
    call(&cluster, Method::PATCH, &format!("{DEFINITIONS}/widgets.example.com"), newer).await.unwrap();
    let stored =
        || async { items(&cluster, DEFINITIONS).await.unwrap()[0]["status"]["storedVersions"].clone() };
    assert_eq!(stored().await, json!(["v1", "v2"]));
    let spec = json!({"resource": {"group": "example.com", "resource": "widgets"}});
    call(&cluster, Method::POST, STABLE, json!({"metadata": {"name": "m"}, "spec": spec})).await.unwrap();
    let end =
        || async { items(&cluster, STABLE).await.unwrap()[0]["status"]["conditions"][1]["type"].clone() };
    cluster.until("migrated", || async { end().await == "Succeeded" }).await;
    assert_eq!(stored().await, json!(["v2"]));
}
