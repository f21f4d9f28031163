//! A typical kube-rs operator with its CRD, tested on a `TestCluster`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Controller};
use kube::{Api, Client, Resource, ResourceExt};
use kube_cluster::{Result, TestCluster};
use serde_json::Value;

pub(crate) const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns: [{name: Replicas, type: integer, jsonPath: .spec.replicas}]
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {replicas: {type: integer, minimum: 1, default: 3}}}}
";
pub(crate) const DATABASE: &str =
    "{apiVersion: example.com/v1, kind: Database, metadata: {name: db}, spec: {}}";

pub(crate) fn database_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Database"))
}

async fn reconcile(database: Arc<DynamicObject>, client: Arc<Client>) -> kube::Result<Action> {
    let replicas = database.data["spec"]["replicas"].as_u64().unwrap().try_into().unwrap();
    let mut desired: Value =
        serde_saphyr::from_str(&crate::deployment_manifest(&database.name_any(), replicas)).unwrap();
    desired["metadata"]["ownerReferences"] =
        serde_json::json!([database.controller_owner_ref(&database_resource())]);
    let deployments = Api::<Deployment>::default_namespaced(Client::clone(&client));
    deployments.patch(&database.name_any(), &PatchParams::apply("operator"), &Patch::Apply(desired)).await?;
    Ok(Action::await_change())
}

pub(crate) async fn run_operator(client: Client) {
    let controller = Controller::new_with(
        Api::all_with(client.clone(), &database_resource()),
        Default::default(),
        database_resource(),
    );
    let retry = |_, _: &kube::Error, _| Action::requeue(Duration::from_secs(1));
    controller.run(reconcile, retry, Arc::new(client)).for_each(async |_| ()).await;
}

async fn pod_node_names(cluster: &TestCluster) -> Result<Vec<String>> {
    let pods = Api::<Pod>::all(cluster.admin()).list(&Default::default()).await?;
    Ok(pods
        .into_iter()
        .filter(|pod| pod.meta().deletion_timestamp.is_none())
        .filter_map(|pod| pod.spec?.node_name)
        .collect())
}

#[tokio::test(start_paused = true)]
async fn operator_pods_are_rescheduled_after_node_failure() -> Result<()> {
    let cluster = TestCluster::builder().nodes(3).start().await?;
    cluster.apply(CRD).await?;
    tokio::spawn(run_operator(cluster.client()));
    cluster.apply(DATABASE).await?;
    cluster.wait_ready::<Deployment>("db").await?;
    assert!(pod_node_names(&cluster).await?.contains(&"node-1".to_owned()));

    cluster.node("node-1").kill();
    tokio::time::sleep(Duration::from_secs(600)).await;
    cluster.wait_ready::<Deployment>("db").await?;
    let node_names = pod_node_names(&cluster).await?;
    assert!(node_names.len() == 3 && !node_names.contains(&"node-1".to_owned()), "{node_names:?}");

    cluster.node("node-1").restart().await?;
    cluster.wait_ready::<Node>("node-1").await?;
    cluster.stop().await
}

#[tokio::test(start_paused = true)]
async fn garbage_collector_deletes_dependents_of_custom_resource() -> Result<()> {
    let cluster = crate::start_cluster().await;
    cluster.apply(&format!("\u{feff}{CRD}---\n# nothing\n---\n{DATABASE}").replace('\n', "\r\n")).await?;
    tokio::spawn(run_operator(cluster.client()));
    cluster.wait_ready::<Deployment>("db").await?;
    Api::<DynamicObject>::default_namespaced_with(cluster.admin(), &database_resource())
        .delete("db", &Default::default())
        .await?;
    cluster.wait_deleted::<Deployment>("db").await
}

#[tokio::test(start_paused = true)]
async fn pvc_binds_when_first_pod_uses_it() -> Result<()> {
    let cluster = crate::start_cluster().await;
    let spec = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    cluster
        .apply(&format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}}, spec: {spec}}}"
        ))
        .await?;
    cluster
        .apply(&crate::pod_manifest("", "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"))
        .await?;
    cluster.wait_ready::<PersistentVolumeClaim>("data").await?;
    cluster.wait_ready::<Pod>("p").await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn apply_rejects_invalid_manifest_with_cause() {
    let cluster = crate::start_cluster().await;
    for (manifest, cause) in [
        (DATABASE, "no matches for kind \"Database\" in version \"example.com/v1\""),
        ("{apiVersion: v1, kind: ConfigMap}", "metadata.name not set"),
        ("a: [", "error parsing manifest"),
        ("just text", "apiVersion not set"),
        (&crate::pod_manifest("imag: typo", ""), "imag"),
    ] {
        let error = cluster.apply(manifest).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{manifest}: {error}");
    }
}
