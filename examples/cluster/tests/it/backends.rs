//! Tests a cluster with custom backends.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DynamicObject;
use kube_api::kinds::Kind;
use kube_cluster::{Cluster, Node, Result, TestCluster};
use kube_node::runtime::fake::{FakeRuntime, Script};
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStatus, Result as Ran, Runtime, SandboxConfig,
    SandboxFilter, SandboxId, SandboxStatus,
};
use kube_node::testing::{RuntimeHarness, Workload, runtime_suite};
use kube_store::{MemoryStore, StoreExt};

use crate::operator::{CRD, DATABASE, database_resource};

/// A `Runtime` that implements only the trait's required methods.
struct MinimalRuntime(FakeRuntime);

#[async_trait]
impl Runtime for MinimalRuntime {
    async fn run_sandbox(&self, config: &SandboxConfig) -> Ran<SandboxId> {
        self.0.run_sandbox(config).await
    }
    async fn stop_sandbox(&self, id: &SandboxId) -> Ran<()> {
        self.0.stop_sandbox(id).await
    }
    async fn remove_sandbox(&self, id: &SandboxId) -> Ran<()> {
        self.0.remove_sandbox(id).await
    }
    async fn sandboxes(&self, filter: &SandboxFilter) -> Ran<Vec<SandboxStatus>> {
        self.0.sandboxes(filter).await
    }
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Ran<ContainerId> {
        let config =
            ContainerConfig { image: self.0.images().pull(&config.image, None).await?, ..config.clone() };
        let id = self.0.create_container(sandbox, &config, pod).await?;
        self.0.start_container(&id).await.map(|()| id)
    }
    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Ran<()> {
        self.0.stop_container(id, grace, signal).await
    }
    async fn remove_container(&self, id: &ContainerId) -> Ran<()> {
        self.0.remove_container(id).await
    }
    async fn containers(&self, filter: &ContainerFilter) -> Ran<Vec<ContainerStatus>> {
        self.0.containers(filter).await
    }
}

#[tokio::test(start_paused = true)]
async fn minimal_runtime_supports_full_pod_lifecycle() -> Result<()> {
    let store = Arc::new(MemoryStore::new());
    let inner = FakeRuntime::new(kube_api::Clock::system(), vec!["10.1.0.0/24".parse().unwrap()]);
    let node = Node::simulated("mine", Arc::new(MinimalRuntime(inner.clone())));
    let cluster = TestCluster::builder()
        .nodes(0)
        .with(|cluster| cluster.store(store.clone()).node(node))
        .start()
        .await?;
    cluster.apply(&crate::pod_manifest("", "")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    assert!(store.get("/registry/core/pods/default/p").await.unwrap().is_some());

    inner.exit(&inner.containers(&ContainerFilter::default()).await.unwrap()[0].id, 1);
    cluster
        .wait_for("p", |pod: &Pod| {
            pod.status.as_ref().unwrap().container_statuses.as_ref().unwrap()[0].restart_count == 1
        })
        .await?;
    Api::<Pod>::default_namespaced(cluster.admin()).delete("p", &Default::default()).await?;
    cluster.wait_deleted::<Pod>("p").await
}

#[tokio::test(start_paused = true)]
async fn minimal_runtime_passes_runtime_suite() {
    let fake = FakeRuntime::new(kube_api::Clock::system(), vec!["10.1.0.0/24".parse().unwrap()]);
    let logs = tempfile::tempdir().unwrap();
    let workload = |image: &str, script| {
        fake.script(image, Script { logs: vec!["up".to_owned()], ..script });
        Workload { image: image.to_owned(), command: Vec::new() }
    };
    let runtime = Arc::new(MinimalRuntime(fake.clone()));
    runtime_suite(&RuntimeHarness {
        polite: workload("polite", Script::default()),
        deaf: workload("deaf", Script { stop_takes: Duration::from_secs(3600), ..Script::default() }),
        exits: workload("exits", Script { run_for: Some(Duration::ZERO), exit_code: 3, ..Script::default() }),
        broken: workload(
            "broken",
            Script { start_error: Some("no such file".to_owned()), ..Script::default() },
        ),
        ..RuntimeHarness::with_shell(runtime, "any", &["sh"], logs.path().to_owned())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn node_dataplane_receives_services() -> Result<()> {
    let cluster = crate::start_cluster().await;
    let dataplane = Arc::new(kube_netproxy::testing::FakeDataplane::default());
    let node = Node::simulated("proxied", Arc::new(cluster.node("node-1").runtime()));
    cluster.add_node(node.dataplane(dataplane.clone(), kube_netproxy::Config::default())).await?;
    assert!(format!("{dataplane:?}").contains("10.96.0.1"), "{dataplane:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn disabled_scheduler_and_controllers_do_not_run() -> Result<()> {
    let builder =
        TestCluster::builder().controllers(["*", "-deployment-controller"]).timeout(Duration::from_secs(60));
    let cluster = builder.with(kube_cluster::Builder::without_scheduler).start().await?;
    cluster
        .apply(&format!("{}\n---\n{}", crate::pod_manifest("", ""), crate::deployment_manifest("web", 1)))
        .await?;
    assert!(cluster.wait_ready::<Deployment>("web").await.is_err());
    let pods = Api::<Pod>::all(cluster.admin()).list(&Default::default()).await?.items;
    assert_eq!(Vec::from_iter(pods.into_iter().map(|pod| pod.spec.unwrap().node_name)), [None]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn kind_from_crd_is_validated_and_defaulted() -> Result<()> {
    let kinds = |crd: &str| Kind::from_crd(&serde_saphyr::from_str(crd).unwrap());
    let cluster = TestCluster::builder().with(|cluster| cluster.kinds(kinds(CRD).unwrap())).start().await?;
    let error =
        cluster.apply(&DATABASE.replace("spec: {}", "spec: {replicas: 0}")).await.unwrap_err().to_string();
    assert!(error.contains("spec.replicas in body should be greater than or equal to 1"), "{error}");
    cluster.apply(DATABASE).await?;
    let stored = Api::<DynamicObject>::default_namespaced_with(cluster.admin(), &database_resource())
        .get("db")
        .await?;
    assert_eq!(stored.data["spec"]["replicas"], 3);
    let table = http::Request::get("/apis/example.com/v1/databases")
        .header("accept", "application/json;as=Table;v=v1;g=meta.k8s.io");
    let table: serde_json::Value = cluster.admin().request(table.body(Vec::new()).unwrap()).await?;
    assert_eq!(table["rows"][0]["cells"], serde_json::json!(["db", 3]));

    let error = kinds(&CRD.replace("plural: databases", "plural: dbs")).unwrap_err().to_string();
    assert!(error.contains("must be spec.names.plural+\".\"+spec.group"), "{error}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn startup_error_names_failed_component() {
    let started =
        Cluster::builder().controller_config(|config| config.cluster_cidr = "none".into()).start().await;
    assert!(started.unwrap_err().to_string().starts_with("kube-controller-manager: "));
}

#[tokio::test(start_paused = true)]
async fn dropping_cluster_stops_all_tasks() {
    drop(crate::start_cluster().await);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}

#[tokio::test]
async fn generated_kubeconfig_connects_to_cluster() -> Result<()> {
    let cluster = crate::start_cluster().await;
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = kube::config::Kubeconfig::read_from(cluster.kubeconfig(dir.path()).await?).unwrap();
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await.unwrap();
    config.proxy_url = None;
    let client = kube::Client::try_from(config)?;
    cluster.apply(&crate::pod_manifest("", "")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    assert_eq!(Api::<Pod>::all(client).list(&Default::default()).await?.items.len(), 1);
    Ok(())
}
