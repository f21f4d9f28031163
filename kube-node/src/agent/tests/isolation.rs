//! Pods that ask for isolation, on a node or runtime that may not give it.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use async_trait::async_trait;
use futures::stream::BoxStream;

use super::*;
use crate::{
    Result,
    seam::{
        ContainerConfig, ContainerId, ContainerStats, DuplexStream, ExecOutput, ExecRequest, ExecSession,
        ImageService, RuntimeEvent, RuntimeInfo, SandboxConfig, SandboxId, SandboxStatus,
    },
};

/// A runtime with the methods that every runtime has to have, and no other. It panics as often as told when it is asked for one pod.
pub(super) struct Plain(pub(super) FakeRuntime, pub(super) Arc<AtomicU32>);

#[async_trait]
impl Runtime for Plain {
    async fn info(&self) -> Result<RuntimeInfo> {
        self.0.info().await
    }
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        // It has never heard of handlers.
        self.0.run_sandbox(&SandboxConfig { runtime_handler: String::new(), ..config.clone() }).await
    }
    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.0.stop_sandbox(id).await
    }
    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.0.remove_sandbox(id).await
    }
    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let is_due = |left: u32| left.checked_sub(1).filter(|_| *filter != SandboxFilter::default());
        assert!(self.1.fetch_update(SeqCst, SeqCst, is_due).is_err(), "a trap");
        self.0.sandboxes(filter).await
    }
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        self.0.create_container(sandbox, config, pod).await
    }
    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        self.0.start_container(id).await
    }
    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()> {
        self.0.stop_container(id, grace, signal).await
    }
    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.0.remove_container(id).await
    }
    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        self.0.containers(filter).await
    }
    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        self.0.reopen_log(id).await
    }
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        self.0.exec(id, request).await
    }
    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        self.0.exec_sync(id, command, timeout).await
    }
    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        self.0.attach(id, request).await
    }
    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        self.0.port_forward(sandbox, port).await
    }
    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        self.0.events()
    }
    async fn stats(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        self.0.stats(filter).await
    }
    fn images(&self) -> Arc<dyn ImageService> {
        self.0.images()
    }
    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        self.0.set_pod_cidrs(cidrs).await
    }
}

/// A pod whose spec has more.
fn pod_with(name: &str, more: Value) -> Value {
    let mut pod = pod(name, "Always", json!([{"name": "c", "image": "web"}]));
    let fields = more.as_object().expect("fields").clone();
    pod["spec"].as_object_mut().expect("a spec").extend(fields);
    pod
}

#[tokio::test(start_paused = true)]
async fn security_42_a_pod_with_a_forbidden_sysctl_fails() {
    let cluster = Cluster::new();
    let folder = tempfile::tempdir().expect("a directory");
    let manifest = "metadata: {name: static}\nspec:\n  containers: [{name: c, image: web}]
  securityContext: {sysctls: [{name: kernel.hostname, value: x}]}\n";
    std::fs::write(folder.path().join("static.yaml"), manifest).expect("written");
    cluster.start_with(
        Config {
            allowed_unsafe_sysctls: vec!["net.core.*".to_owned()],
            static_pod_path: Some(folder.path().to_owned()),
            files: Files::Skip,
            ..Config::default()
        },
        Vec::new(),
    );
    let with = |name: &str, sysctl: &str| {
        cluster.api.put(
            "pods",
            pod_with(name, json!({"securityContext": {"sysctls": [{"name": sysctl, "value": "1"}]}})),
        );
    };
    with("safe", "net/ipv4/tcp_syncookies");
    with("allowed", "net.core.somaxconn");
    with("forbidden", "vm.swappiness");
    for name in ["safe", "allowed"] {
        cluster.until(name, "ready", |p| condition(p, "Ready")["status"] == "True").await;
    }
    for (name, sysctl) in [("forbidden", "vm.swappiness"), ("static-n1", "kernel.hostname")] {
        let failed = cluster.until(name, "failed", |p| phase(p) == "Failed").await;
        let message = format!("Pod was rejected: forbidden sysctl: {sysctl:?} not allowlisted");
        assert_eq!(failed["status"]["reason"], "SysctlForbidden");
        assert_eq!(failed["status"]["message"], message);
        assert_eq!(failed["status"]["containerStatuses"], Value::Null, "clients show the reason, then");
    }
    assert_eq!(cluster.containers().await.len(), 2, "nothing runs of those");
}

#[tokio::test(start_paused = true)]
async fn a_runtime_class_decides_what_runs_a_pod() {
    let cluster = Cluster::new();
    cluster.start();
    for (class, handler) in [("known", "fake"), ("gvisor", "runsc")] {
        cluster.api.put("runtimeclasses", json!({"metadata": {"name": class}, "handler": handler}));
    }
    for class in ["known", "gvisor", "missing"] {
        cluster.api.put("pods", pod_with(class, json!({"runtimeClassName": class})));
    }
    cluster.until("known", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let said = cluster.api.event_messages("FailedCreatePodSandBox");
    for reason in ["RuntimeHandler \"runsc\" not supported", "runtimeclass.node.k8s.io \"missing\" not found"]
    {
        assert!(said.iter().any(|message| message.ends_with(reason)), "{reason} is in {said:?}");
    }
    let containers = cluster.containers().await;
    assert_eq!(containers.len(), 1);
    // The class is lost; what it has begun goes on.
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "known"}, "handler": 7}));
    cluster.runtime.stop_container(&containers[0].id, Duration::ZERO, None).await.expect("stopped");
    let restarted = |p: &Value| {
        p["status"]["containerStatuses"][0]["restartCount"] == 1 && condition(p, "Ready")["status"] == "True"
    };
    cluster.until("known", "started again", restarted).await;
    // Somebody makes the class.
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "missing"}, "handler": "fake"}));
    cluster.until("missing", "ready", |p| condition(p, "Ready")["status"] == "True").await;
}

#[tokio::test(start_paused = true)]
async fn security_48_a_runtime_that_knows_no_isolation_runs_no_pod_that_asks_for_it() {
    let cluster = Cluster::new();
    let config = Config { node_name: "n1".to_owned(), files: Files::Skip, ..Config::default() };
    let runtime = Arc::new(Plain(cluster.runtime.clone(), Arc::default()));
    let agent = Agent::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config);
    tokio::spawn(agent.expect("a valid configuration").run(cluster.shutdown.child_token()));
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "gvisor"}, "handler": "runsc"}));
    for (name, asks_for) in [
        ("plain", json!({})),
        ("class", json!({"runtimeClassName": "gvisor"})),
        ("strict", json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}})),
        ("users", json!({"hostUsers": false})),
        ("seccomp", json!({"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}})),
        ("apparmor", json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}})),
    ] {
        cluster.api.put("pods", pod_with(name, asks_for));
    }
    cluster.until("plain", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let strict = cluster.until("strict", "rejected", |p| phase(p) == "Failed").await;
    assert_eq!(strict["status"]["reason"], "SupplementalGroupsPolicyNotSupported");
    for name in ["seccomp", "apparmor"] {
        let waits = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"].clone();
        let pod = cluster.until(name, "refused", |p| waits(p)["reason"] == "CreateContainerError").await;
        let message = waits(&pod)["message"].as_str().unwrap_or_default().to_lowercase();
        assert!(message.contains(&format!("does not support {name} profiles")), "{message}");
    }
    let said = cluster.api.event_messages("FailedCreatePodSandBox");
    for reason in ["RuntimeHandler \"runsc\" not supported", "runtime does not support user namespaces"] {
        assert!(said.iter().any(|message| message.ends_with(reason)), "{reason} is in {said:?}");
    }
    assert_eq!(cluster.containers().await.len(), 1, "only the plain one runs");
}

#[tokio::test(start_paused = true)]
async fn a_pod_for_another_system_is_rejected() {
    let cluster = Cluster::new();
    cluster.start();
    for os in ["linux", "windows"] {
        cluster.api.put("pods", pod_with(os, json!({"os": {"name": os}})));
    }
    let mut labelled = pod_with("labelled", json!({}));
    labelled["metadata"]["labels"] = json!({"kubernetes.io/os": "windows"});
    cluster.api.put("pods", labelled);
    cluster.until("linux", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    for (name, reason) in
        [("windows", "PodOSNotSupported"), ("labelled", "PodOSSelectorNodeLabelDoesNotMatch")]
    {
        assert_eq!(
            cluster.until(name, "rejected", |p| phase(p) == "Failed").await["status"]["reason"],
            reason
        );
    }
    assert_eq!(cluster.containers().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_node_tells_its_runtimes_features_and_pulls_image_volumes_by_their_policy() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a directory"));
    let (root_dir, log_dir) = (folder.path().join("root"), folder.path().join("logs"));
    cluster.start_with(Config { root_dir, log_dir, ..Config::default() }, Vec::new());
    for policy in ["Always", "Never"] {
        let container =
            json!({"name": "c", "image": "web", "volumeMounts": [{"name": "d", "mountPath": "/d"}]});
        let mut pod = pod(policy, "Always", json!([container]));
        pod["spec"]["volumes"] =
            json!([{"name": "d", "image": {"reference": policy.to_lowercase(), "pullPolicy": policy}}]);
        cluster.api.put("pods", pod);
    }
    cluster.until("Always", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    cluster.until("Never", "refused", |p| p["status"].to_string().contains("ErrImageNeverPull")).await;
    let status = cluster.api.get("nodes", "", "n1").expect("the node")["status"].clone();
    let features = json!({"recursiveReadOnlyMounts": true, "userNamespaces": true});
    assert_eq!(status["runtimeHandlers"], json!([{"name": "", "features": features}]));
    assert_eq!(status["features"], json!({"supplementalGroupsPolicy": true}));
}
