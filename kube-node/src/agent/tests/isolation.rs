//! Tests of pods that request isolation features which the node or runtime may not support.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use async_trait::async_trait;
use futures::stream::BoxStream;

use super::*;
use crate::{
    Result,
    seam::{
        ContainerConfig, ContainerId, ExecOutput, ExecRequest, ExecSession, ImageService, RuntimeEvent,
        RuntimeInfo, RuntimeStreams, SandboxConfig, SandboxId, SandboxStatus,
    },
};

/// A runtime that claims no capabilities. The counter is the number of upcoming filtered
/// sandbox listings that panic, for fault injection. While it is not 0, the command `panic` panics and resets it.
/// The command `slow` takes 2 s to start, and 2 s more to succeed.
pub(super) struct MinimalRuntime(pub(super) FakeRuntime, pub(super) Arc<AtomicU32>);

#[async_trait]
impl Runtime for MinimalRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        self.0.info().await
    }
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        // This runtime ignores runtime handlers.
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
        assert!(self.1.try_update(SeqCst, SeqCst, is_due).is_err(), "a trap");
        self.0.sandboxes(filter).await
    }
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        let has_log_dir = !pod.log_dir.as_os_str().is_empty();
        let has_log_path = !config.log_path.as_os_str().is_empty();
        if has_log_path != has_log_dir {
            return Err(crate::Error::Invalid(format!("log {:?} in {:?}", config.log_path, pod.log_dir)));
        }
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
    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        self.0.events()
    }
    fn streams(&self) -> Option<&dyn RuntimeStreams> {
        Some(self)
    }
    fn images(&self) -> Arc<dyn ImageService> {
        self.0.images()
    }
    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        self.0.set_pod_cidrs(cidrs).await
    }
}

#[async_trait]
impl RuntimeStreams for MinimalRuntime {
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        assert!(request.command != ["panic"] || self.1.swap(0, SeqCst) == 0, "an injected panic");
        if request.command == ["slow"] {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let mut session = ExecSession::from(ExecOutput::default());
            session.exit = Box::pin(async {
                tokio::time::sleep(Duration::from_secs(2)).await;
                Ok::<i32, crate::Error>(0)
            });
            return Ok(session);
        }
        self.0.exec(id, request).await
    }
}

impl KubeletFixture {
    /// Starts a kubelet without pod files on a [`MinimalRuntime`].
    pub(super) fn start_minimal(&self, config: Config) {
        let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..config };
        let runtime = Arc::new(MinimalRuntime(self.runtime.clone(), Arc::default()));
        let agent = Kubelet::new(self.api.client(), runtime, Vec::new(), self.clock, config);
        tokio::spawn(agent.expect("a valid configuration").run(self.shutdown.child_token()));
    }
}

/// Builds a pod with additional spec fields.
fn pod_with(name: &str, extra_spec: Value) -> Value {
    let mut pod = pod(name, "Always", json!([{"name": "c", "image": "web"}]));
    let fields = extra_spec.as_object().expect("fields").clone();
    pod["spec"].as_object_mut().expect("a spec").extend(fields);
    pod
}

#[tokio::test(start_paused = true)]
async fn security_pod_with_forbidden_sysctl_is_rejected() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let manifest = "metadata: {name: static}\nspec:\n  containers: [{name: c, image: web}]
  securityContext: {sysctls: [{name: kernel.hostname, value: x}]}\n";
    std::fs::write(dir.path().join("static.yaml"), manifest).expect("written");
    cluster.start_with(
        Config {
            allowed_unsafe_sysctls: vec!["net.core.*".to_owned()],
            static_pod_path: Some(dir.path().to_owned()),
            files: PodFilesMode::Skip,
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
        cluster.wait_for_pod(name, "ready", |p| condition(p, "Ready")["status"] == "True").await;
    }
    for (name, sysctl) in [("forbidden", "vm.swappiness"), ("static-n1", "kernel.hostname")] {
        let failed = cluster.wait_for_pod(name, "failed", |p| phase(p) == "Failed").await;
        let message = format!("Pod was rejected: forbidden sysctl: {sysctl:?} not allowlisted");
        assert_eq!(failed["status"]["reason"], "SysctlForbidden");
        assert_eq!(failed["status"]["message"], message);
        assert_eq!(failed["status"]["containerStatuses"], Value::Null, "clients show the reason, then");
    }
    assert_eq!(cluster.containers().await.len(), 2, "nothing runs of those");
}

#[tokio::test(start_paused = true)]
async fn runtime_class_selects_runtime_handler() {
    let cluster = KubeletFixture::new();
    cluster.start();
    for (class, handler) in [("known", "fake"), ("gvisor", "runsc")] {
        cluster.api.put("runtimeclasses", json!({"metadata": {"name": class}, "handler": handler}));
    }
    for class in ["known", "gvisor", "missing"] {
        cluster.api.put("pods", pod_with(class, json!({"runtimeClassName": class})));
    }
    cluster.wait_for_pod("known", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let messages = cluster.api.event_messages("FailedCreatePodSandBox");
    for reason in ["RuntimeHandler \"runsc\" not supported", "runtimeclass.node.k8s.io \"missing\" not found"]
    {
        assert!(messages.iter().any(|message| message.ends_with(reason)), "{reason} is in {messages:?}");
    }
    let containers = cluster.containers().await;
    assert_eq!(containers.len(), 1);
    // The RuntimeClass becomes unreadable, but the existing pod keeps running and restarting.
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "known"}, "handler": 7}));
    cluster.runtime.stop_container(&containers[0].id, Duration::ZERO, None).await.expect("stopped");
    let restarted = |p: &Value| {
        p["status"]["containerStatuses"][0]["restartCount"] == 1 && condition(p, "Ready")["status"] == "True"
    };
    cluster.wait_for_pod("known", "started again", restarted).await;
    // The missing RuntimeClass is created.
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "missing"}, "handler": "fake"}));
    cluster.wait_for_pod("missing", "ready", |p| condition(p, "Ready")["status"] == "True").await;
}

#[tokio::test(start_paused = true)]
async fn security_runtime_without_isolation_rejects_pods_requesting_it() {
    let cluster = KubeletFixture::new();
    cluster.start_minimal(Config::default());
    cluster.api.put("runtimeclasses", json!({"metadata": {"name": "gvisor"}, "handler": "runsc"}));
    for (name, extra_spec) in [
        ("plain", json!({})),
        ("class", json!({"runtimeClassName": "gvisor"})),
        ("strict", json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}})),
        ("users", json!({"hostUsers": false})),
        ("seccomp", json!({"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}})),
        ("apparmor", json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}})),
    ] {
        cluster.api.put("pods", pod_with(name, extra_spec));
    }
    cluster.wait_for_pod("plain", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let strict = cluster.wait_for_pod("strict", "rejected", |p| phase(p) == "Failed").await;
    assert_eq!(strict["status"]["reason"], "SupplementalGroupsPolicyNotSupported");
    for name in ["seccomp", "apparmor"] {
        let waiting_state = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"].clone();
        let pod = cluster
            .wait_for_pod(name, "refused", |p| waiting_state(p)["reason"] == "CreateContainerError")
            .await;
        let message = waiting_state(&pod)["message"].as_str().unwrap_or_default().to_lowercase();
        assert!(message.contains(&format!("does not support {name} profiles")), "{message}");
    }
    let messages = cluster.api.event_messages("FailedCreatePodSandBox");
    for reason in ["RuntimeHandler \"runsc\" not supported", "runtime does not support user namespaces"] {
        assert!(messages.iter().any(|message| message.ends_with(reason)), "{reason} is in {messages:?}");
    }
    assert_eq!(cluster.containers().await.len(), 1, "only the plain one runs");
}

#[tokio::test(start_paused = true)]
async fn security_runtime_without_capabilities_gets_no_users_restrictions_or_limits() {
    let cluster = KubeletFixture::new();
    cluster.start_minimal(Config::default());
    let of_pod = |context: Value| json!({"securityContext": context});
    let container =
        |field: &str, value: Value| json!({"containers": [{"name": "c", "image": "web", field: value}]});
    let own = |context: Value| container("securityContext", context);
    let limits = |limits: Value| container("resources", json!({"limits": limits}));
    let cases = [
        (of_pod(json!({"runAsUser": 1000})), "runAsUser", "users"),
        (own(json!({"runAsUser": 1000})), "runAsUser", "users"),
        (own(json!({"runAsGroup": 1000})), "runAsGroup", "users"),
        (of_pod(json!({"supplementalGroups": [1000]})), "supplementalGroups", "users"),
        (of_pod(json!({"fsGroup": 1000})), "fsGroup", "users"),
        (own(json!({"readOnlyRootFilesystem": true})), "readOnlyRootFilesystem", "restrictions"),
        (own(json!({"capabilities": {"drop": ["ALL"]}})), "capabilities.drop", "restrictions"),
        (own(json!({"allowPrivilegeEscalation": false})), "allowPrivilegeEscalation: false", "restrictions"),
        (limits(json!({"cpu": "10m"})), "resources.limits.cpu", "resource_limits"),
        (limits(json!({"memory": "10Mi"})), "resources.limits.memory", "resource_limits"),
        (json!({"resources": {"limits": {"memory": "10Mi"}}}), "resources.limits.memory", "resource_limits"),
    ];

    let waiting = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    for (index, (extra_spec, field, capability)) in cases.into_iter().enumerate() {
        let name = format!("refused-{index}");
        cluster.api.put("pods", pod_with(&name, extra_spec));
        let pod =
            cluster.wait_for_pod(&name, field, |p| waiting(p)["reason"] == "CreateContainerError").await;
        let expected = format!(
            "the runtime does not support `{field}`: it does not claim the capability `{capability}`"
        );
        assert_eq!(waiting(&pod)["message"], expected);
    }

    let unrestricted =
        json!({"runAsNonRoot": false, "readOnlyRootFilesystem": false, "allowPrivilegeEscalation": true});
    let requests = json!({"requests": {"cpu": "10m", "memory": "10Mi"}});
    for (name, extra_spec) in
        [("unrestricted", own(unrestricted)), ("requests", container("resources", requests))]
    {
        cluster.api.put("pods", pod_with(name, extra_spec));
        cluster.wait_for_pod(name, "ready", |p| condition(p, "Ready")["status"] == "True").await;
    }
    assert_eq!(cluster.containers().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn pod_for_other_os_is_rejected() {
    let cluster = KubeletFixture::new();
    cluster.start();
    for os in ["linux", "windows"] {
        cluster.api.put("pods", pod_with(os, json!({"os": {"name": os}})));
    }
    let mut labelled = pod_with("labelled", json!({}));
    labelled["metadata"]["labels"] = json!({"kubernetes.io/os": "windows"});
    cluster.api.put("pods", labelled);
    cluster.wait_for_pod("linux", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    for (name, reason) in
        [("windows", "PodOSNotSupported"), ("labelled", "PodOSSelectorNodeLabelDoesNotMatch")]
    {
        assert_eq!(
            cluster.wait_for_pod(name, "rejected", |p| phase(p) == "Failed").await["status"]["reason"],
            reason
        );
    }
    assert_eq!(cluster.containers().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn node_reports_runtime_features_and_image_volumes_follow_pull_policy() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let root_dir = dir.path().join("root");
    let log_dir = dir.path().join("logs");
    cluster.start_with(Config { root_dir, log_dir, ..Config::default() }, Vec::new());
    for policy in ["Always", "Never"] {
        let container =
            json!({"name": "c", "image": "web", "volumeMounts": [{"name": "d", "mountPath": "/d"}]});
        let mut pod = pod(policy, "Always", json!([container]));
        pod["spec"]["volumes"] =
            json!([{"name": "d", "image": {"reference": policy.to_lowercase(), "pullPolicy": policy}}]);
        cluster.api.put("pods", pod);
    }
    cluster.wait_for_pod("Always", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    cluster.wait_for_pod("Never", "refused", |p| p["status"].to_string().contains("ErrImageNeverPull")).await;
    let status = cluster.api.get("nodes", "", "n1").expect("the node")["status"].clone();
    let features = json!({"recursiveReadOnlyMounts": true, "userNamespaces": true});
    assert_eq!(status["runtimeHandlers"], json!([{"name": "", "features": features}]));
    assert_eq!(status["features"], json!({"supplementalGroupsPolicy": true}));
}
