//! Tests what an operator with another version of kube uses: the plain service, and objects as JSON or with serde.

use http::Request;
use kube_cluster::tower::ServiceExt;
use kube_cluster::{Error, Result, TestCluster};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operator::{CRD, run_operator};
use crate::start_cluster;

const MOUSE: &str = "
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: mice.example.com}, spec: {
  group: example.com, scope: Cluster, names: {kind: Mouse, plural: mice},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
---
{apiVersion: example.com/v1, kind: Mouse, metadata: {name: m}}";

#[tokio::test(start_paused = true)]
async fn service_takes_any_body_and_logs_requests() -> Result<()> {
    let cluster = start_cluster().await;
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});

    for status in [201, 409] {
        let head = Request::post("/api/v1/namespaces/default/configmaps");
        let request = head.header("content-type", "application/json").body(body.to_string()).unwrap();
        assert_eq!(cluster.service().oneshot(request).await.unwrap().status(), status);
    }
    assert_eq!(cluster.requests()?.len(), 2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn untyped_wait_finds_kind_that_is_installed_later() -> Result<()> {
    let cluster = start_cluster().await;
    let mouse = cluster.object("example.com/v1", "Mouse", "m");
    assert!(matches!(mouse.wait_deleted().await, Err(Error::Invalid(_))));

    let (found, ()) = tokio::try_join!(mouse.wait_for(|_| true), cluster.apply(MOUSE))?;
    assert_eq!(found["metadata"]["name"], "m");
    Ok(())
}

/// A custom resource that implements none of kube's traits.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Database {
    api_version: String,
    kind: String,
    metadata: Value,
    spec: Spec,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Spec {
    replicas: u32,
}

impl Default for Database {
    fn default() -> Self {
        let metadata = json!({"name": "db"});
        Self {
            api_version: "example.com/v1".into(),
            kind: "Database".into(),
            metadata,
            spec: Spec { replicas: 1 },
        }
    }
}

#[derive(Deserialize)]
struct Workload {
    spec: Spec,
}

#[tokio::test(start_paused = true)]
async fn any_type_with_serde_is_installed_applied_and_awaited() -> Result<()> {
    let crd: Value = serde_saphyr::from_str(CRD).unwrap();
    let cluster = TestCluster::builder().install(&crd).start().await?;
    cluster.spawn(run_operator(cluster.client()));

    let database = cluster.apply_object(&Database::default()).await?;
    let workload = cluster.object("apps/v1", "Deployment", "db").typed::<Workload>();
    assert_eq!(workload.wait_ready().await?.spec.replicas, 1);

    cluster.apply_object(&Database { spec: Spec { replicas: 2 }, ..Database::default() }).await?;
    workload.wait_for(|workload| workload.spec.replicas == 2).await?;
    let stored: Database = cluster.object_of("db").get().await?;
    assert_eq!(stored.spec.replicas, 2);

    database.delete().await?;
    workload.wait_deleted().await?;
    assert_eq!(Vec::from_iter(database.history().await?.iter().map(|state| state.spec.replicas)), [1, 2]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn applied_object_is_found_in_its_namespace() -> Result<()> {
    let cluster = start_cluster().await;
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "kube-public"}});

    let stored = cluster.apply_object(&map).await?.get().await?;
    assert_eq!(stored["metadata"]["namespace"], "kube-public");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn type_without_kind_fails_at_once() {
    let cluster = start_cluster().await;

    let error = cluster.object_of::<Spec>("db").wait_ready().await.unwrap_err();
    assert!(matches!(&error, Error::Invalid(text) if text.contains("has no apiVersion and kind")), "{error}");
}
