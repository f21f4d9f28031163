//! Tests a machine with the caller's own container runtime.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_cluster::machine::procedure::LeaveProcedure;
use kube_cluster::machine::{self, CustomBackends, ErrorKind, Machine, MachineConfig};
use kube_cluster::wrap::{RuntimeWrapper, WrapperAdapter, async_trait};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerConfig, ContainerId, Mount, Runtime, RuntimeInfo, SandboxConfig, SandboxId};
use kube_node::{Clock, Result};
use serde_json::json;
use tokio::sync::watch;

use crate::fixture::{MachineFixture, assert_fails_with, wait_until};
use crate::join_worker;

/// Claims to run real containers, and records their mounts. Clones share their state.
#[derive(Clone)]
struct RecordingRuntime {
    name: &'static str,
    inner: FakeRuntime,
    mounts: watch::Sender<Vec<Mount>>,
}

#[async_trait]
impl RuntimeWrapper for RecordingRuntime {
    fn inner(&self) -> &dyn Runtime {
        &self.inner
    }

    async fn capabilities(&self, handler: &str) -> kube_node::Result<kube_node::seam::RuntimeCapabilities> {
        Ok(kube_node::seam::RuntimeCapabilities {
            simulated: false,
            ..self.inner().capabilities(handler).await?
        })
    }

    async fn info(&self) -> Result<RuntimeInfo> {
        Ok(RuntimeInfo { name: self.name.to_owned(), ..self.inner.info().await? })
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        self.mounts.send_replace(config.mounts.clone());
        self.inner.create_container(sandbox, config, sandbox_config).await
    }
}

impl RecordingRuntime {
    fn new(name: &'static str) -> Self {
        Self { name, inner: FakeRuntime::new(Clock::system(), Vec::new()), mounts: watch::Sender::default() }
    }

    fn shared(&self) -> Arc<dyn Runtime> {
        Arc::new(WrapperAdapter(self.clone()))
    }

    async fn sandbox_ids(&self) -> Vec<SandboxId> {
        let sandboxes = self.inner.sandboxes(&Default::default()).await.unwrap();
        sandboxes.into_iter().map(|sandbox| sandbox.id).collect()
    }

    fn host_path(&self, target: &str) -> PathBuf {
        let mounts = self.mounts.borrow();
        mounts.iter().find(|mount| mount.container_path == Path::new(target)).expect(target).host_path.clone()
    }

    fn assert_pod_has_files(&self) {
        let token = self.host_path("/var/run/secrets/kubernetes.io/serviceaccount").join("token");
        assert!(!fs::read(token).unwrap().is_empty());
        assert_eq!(fs::read_to_string(self.host_path("/settings").join("color")).unwrap(), "blue");
        assert!(fs::read_to_string(self.host_path("/etc/hosts")).unwrap().contains("web"));
    }
}

/// A node that is not simulated checks the host's disk, which may be nearly full.
fn builtin_config(host: &MachineFixture, name: &str) -> MachineConfig {
    let mut config = crate::config(host, name);
    config.cluster.eviction_hard = Some([("nodefs.available".to_owned(), "1Mi".to_owned())].into());
    config.cluster.image_gc_high_threshold = Some(100);
    config
}

fn custom_config(host: &MachineFixture, name: &str, runtime: Arc<dyn Runtime>) -> MachineConfig {
    let mut config = builtin_config(host, name);
    config.node.runtime = None;
    config.backends = CustomBackends::default().runtime(move |_| std::future::ready(Ok(runtime.clone())));
    config
}

/// Runs a pod with a ConfigMap and a PersistentVolumeClaim on `node`.
async fn run_pod(host: &MachineFixture, node: &str) {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {
        "nodeSelector": {"kubernetes.io/hostname": node},
        "containers": [{"name": "web", "image": "web", "volumeMounts": [
            {"name": "settings", "mountPath": "/settings"}, {"name": "data", "mountPath": "/data"}]}],
        "volumes": [
            {"name": "settings", "configMap": {"name": "settings"}},
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});

    wait_until(|| host.has_object("serviceaccount/default") && host.has_object("storageclass/local-path"))
        .await;
    host.kubectl("create configmap settings --from-literal=color=blue").unwrap();
    host.create(&claim).unwrap();
    host.create(&pod).unwrap();
    wait_until(|| host.kubectl("get pod web -o jsonpath={.status.phase}").unwrap() == "Running").await;
}

#[tokio::test]
async fn custom_runtime_gets_pod_files_and_keeps_directory_until_clean() {
    let Some(host) = MachineFixture::new().await else { return };
    let runtime = RecordingRuntime::new("vm");
    let config = custom_config(&host, "one", runtime.shared());
    let machine = Machine::start(config.clone()).await.unwrap();
    run_pod(&host, "one").await;
    machine.stop().await.unwrap();
    let sandboxes = runtime.sandbox_ids().await;

    let other = custom_config(&host, "one", RecordingRuntime::new("wasm").shared());
    for refused in [other, builtin_config(&host, "one")] {
        let error = Machine::start(refused).await.unwrap_err();
        assert!(error.to_string().contains(r#"custom runtime "vm""#), "{error}");
        assert_eq!(error.kind(), ErrorKind::WrongRuntime, "{error}");
    }
    assert_fails_with(host.cluster("--clean"), "custom runtime");
    assert_fails_with(host.cluster("uninstall --dry-run"), "custom runtime");

    Machine::start(config.clone()).await.unwrap().stop().await.unwrap();
    assert_eq!(runtime.sandbox_ids().await, sandboxes);
    runtime.assert_pod_has_files();

    machine::clean(config).await.unwrap();
    assert_eq!(runtime.sandbox_ids().await, []);
    assert!(host.path("data/volumes").is_dir());
    Machine::start(builtin_config(&host, "one")).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn runtime_that_replaces_fake_gets_pod_files() {
    let Some(host) = MachineFixture::new().await else { return };
    let runtime = RecordingRuntime::new("vm");
    let replacement = runtime.shared();
    let mut config = builtin_config(&host, "one");
    config.backends = CustomBackends::default().wrap_runtime(move |_| replacement.clone());

    let machine = Machine::start(config.clone()).await.unwrap();
    run_pod(&host, "one").await;
    runtime.assert_pod_has_files();
    assert!(host.path("data/volumes").is_dir());
    machine.stop().await.unwrap();

    config.node.runtime = None;
    Machine::start(config.clone()).await.unwrap().stop().await.unwrap();
    machine::clean(config).await.unwrap();
    assert_eq!(runtime.sandbox_ids().await, []);
}

#[tokio::test]
async fn simulated_custom_runtime_gets_no_pod_files() {
    let Some(host) = MachineFixture::new().await else { return };
    let runtime = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
    let machine = Machine::start(custom_config(&host, "one", runtime.clone())).await.unwrap();

    run_pod(&host, "one").await;
    assert_eq!(runtime.sandboxes(&Default::default()).await.unwrap().len(), 1);
    assert!(!host.path("data/kubelet/pods").exists());
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn worker_with_custom_runtime_needs_it_to_leave() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = Machine::start(builtin_config(&host, "one")).await.unwrap();

    let neighbor = host.neighbor();
    let runtime = RecordingRuntime::new("vm");
    let config = custom_config(&neighbor, "two", runtime.shared());
    host.shell("ip address add 192.0.2.11/24 dev eth0").unwrap();

    let worker = join_worker(&host, config.clone()).await;
    run_pod(&host, "two").await;
    runtime.assert_pod_has_files();
    worker.stop().await.unwrap();
    first.stop().await.unwrap();

    let mut leave = LeaveProcedure::default();
    leave.data_dir = neighbor.path("data");
    assert!(leave.execute().await.as_ref().is_err_and(
        |error| error.kind() == ErrorKind::NeedsForce && error.to_string().contains("custom runtime")
    ));

    let mut leave = LeaveProcedure::default();
    leave.data_dir = neighbor.path("data");
    leave.backends = config.backends;
    leave.force = true;
    leave.execute().await.unwrap();
    assert_eq!(runtime.sandbox_ids().await, []);
}

#[test]
fn custom_runtime_refuses_options_of_built_in_ones() {
    let check = |option: &str, change: fn(&mut MachineConfig)| {
        let mut config = MachineConfig::new("data");
        config.backends = CustomBackends::default().runtime(|_| std::future::pending());
        config.validate().unwrap();

        change(&mut config);
        assert!(config.validate().unwrap_err().to_string().starts_with(option), "{option}");
    };

    check("--runtime", |config| config.node.runtime = Some(machine::RuntimeChoice::Fake));
    check("--runtime", |config| config.node.runtime = Some(machine::RuntimeChoice::Auto));
    check("--cni", |config| config.node.cni.cni = Some(true));
    check("--static-pods", |config| config.control_plane.static_pods = true);
}
