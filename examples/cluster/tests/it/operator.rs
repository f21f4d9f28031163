//! A typical kube-rs operator with its CRD, tested on a `TestCluster`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Controller};
use kube::{Api, Client, Resource, ResourceExt};
use kube_cluster::testing::Fault;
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

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_each_refused_request_once() -> Result<()> {
    let cluster = TestCluster::builder().timeout(Duration::from_secs(5)).start().await?;
    let maps = Api::<ConfigMap>::default_namespaced(cluster.service_account_client("default", "operator"));
    for name in ["a", "b", "c"] {
        let mut map = ConfigMap::default();
        map.metadata.name = Some(name.into());
        let error = maps.create(&Default::default(), &map).await.unwrap_err();
        assert!(error.to_string().contains("cannot create resource"), "{error}");
    }

    // Neither an absent object nor an injected fault is a refusal.
    let pods = Api::<Pod>::default_namespaced(cluster.client());
    cluster.inject(Fault::unavailable().on("pods"));
    assert!(pods.get_opt("p").await.is_err());
    assert!(pods.get_opt("p").await?.is_none());

    let report = cluster.wait_for("a", |_: &ConfigMap| true).await.unwrap_err().to_string();
    let refusals = Vec::from_iter(report.lines().filter(|line| line.starts_with("  ")));
    let expected = "  create configmaps by system:serviceaccount:default:operator, 3 times: 403 Forbidden: ";
    assert!(matches!(refusals[..], [line] if line.starts_with(expected)), "{report}");
    Ok(())
}
