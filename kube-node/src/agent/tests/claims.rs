//! Tests of pods with DRA ResourceClaims. They run in real time, because drivers listen on real sockets.

use test_support::Deadline;

use super::{isolation::MinimalRuntime, *};
use crate::{
    api::podresources::{Empty, GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesResponse},
    host::rpc::PluginConnection,
    resources::claims::tests::{DRIVER_NAME, FakeDraDriver},
};

/// Builds an allocated ResourceClaim that is reserved for these pods.
fn claim(name: &str, pods: &[&str]) -> Value {
    let user = |pod: &&str| json!({"resource": "pods", "name": pod, "uid": format!("uid-{pod}")});
    let results = json!([{"driver": DRIVER_NAME, "pool": "n1", "device": "gpu-0", "request": "r"}]);
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "uid-a", "controller": true});
    json!({
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "ownerReferences": [owner]},
        "spec": {},
        "status": {
            "allocation": {"devices": {"results": results}},
            "reservedFor": pods.iter().map(user).collect::<Vec<_>>(),
        },
    })
}

fn pod_with_claim(name: &str, policy: &str, image: &str, claim: Value) -> Value {
    let resources = json!({"claims": [{"name": "gpu"}]});
    let mut pod = pod(name, policy, json!([{"name": "c", "image": image, "resources": resources}]));
    pod["spec"]["resourceClaims"] = json!([claim]);
    pod
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

struct DraFixture {
    cluster: KubeletFixture,
    driver: FakeDraDriver,
    dir: tempfile::TempDir,
}

impl DraFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { cluster: KubeletFixture::new(), driver: FakeDraDriver::default(), dir }
    }

    fn config(&self) -> Config {
        let dir = self.dir.path();
        Config { root_dir: dir.join("root"), log_dir: dir.join("logs"), ..Config::default() }
    }

    fn start(&self) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        self.cluster.start_with(self.config(), Vec::new())
    }

    /// Waits for an event with this reason whose message contains `text`.
    async fn wait_for_event(&self, reason: &str, text: &str) {
        let has_event = || self.cluster.api.event_messages(reason).iter().any(|told| told.contains(text));
        let wait = async {
            while !has_event() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let told = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(told.is_ok(), "{text:?} is not in {:?}", self.cluster.api.event_messages(reason));
    }

    /// Returns the CDI devices of the only running container.
    async fn cdi_devices(&self) -> Vec<String> {
        let containers = self.cluster.containers().await;
        let running: Vec<_> = containers.iter().filter(|c| c.state == ContainerState::Running).collect();
        assert_eq!(running.len(), 1);
        self.cluster.runtime.cdi_devices(&running[0].id)
    }
}

#[tokio::test]
async fn dra_claims_are_prepared_before_pod_starts_and_survive_restart() {
    let node = DraFixture::new();
    let cluster = &node.cluster;
    let driver = &node.driver;
    let _driver = driver.start(&node.dir.path().join("root"));
    cluster.api.put("resourceclaims", claim("made", &[]));
    let (stop, task) = node.start();
    let template = json!({"name": "gpu", "resourceClaimTemplateName": "one-gpu"});
    let mut pod = pod_with_claim("a", "Always", "web", template);
    cluster.api.put("pods", pod.clone());
    node.wait_for_event("FailedPrepareDynamicResources", "pod \"default/a\": ResourceClaim not created yet")
        .await;
    pod["status"]["resourceClaimStatuses"] = json!([{"name": "gpu", "resourceClaimName": "made"}]);
    cluster.api.put("pods", pod);
    node.wait_for_event(
        "FailedPrepareDynamicResources",
        "a (uid-a) is not allowed to use ResourceClaim made",
    )
    .await;
    assert_eq!(driver.calls(), [""; 0]);
    cluster.api.put("resourceclaims", claim("made", &["a"]));
    cluster.wait_for_pod("a", "ready", is_ready).await;
    assert_eq!(
        (driver.calls(), node.cdi_devices().await),
        (vec!["prepare made".into()], vec!["example.com/gpu=made".to_owned()])
    );
    stop.cancel();
    task.await.expect("the agent ends");
    node.start();
    cluster.runtime.exit(&cluster.containers().await[0].id, 1);
    let again = |p: &Value| p["status"]["containerStatuses"][0]["restartCount"] == 1 && is_ready(p);
    cluster.wait_for_pod("a", "restarted", again).await;
    assert_eq!(node.cdi_devices().await, ["example.com/gpu=made"]);
    cluster.api.delete("a", 1);
    let deadline = Deadline::start();
    while cluster.api.get("pods", "default", "a").is_some() {
        deadline.sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(driver.calls(), ["prepare made", "unprepare made"]);
}

#[tokio::test]
async fn dra_claim_is_unprepared_before_last_pod_turns_terminal() {
    let node = DraFixture::new();
    let cluster = &node.cluster;
    let driver = &node.driver;
    let done = Script { run_for: Some(Duration::from_millis(300)), ..Script::default() };
    cluster.runtime.script("job", done);
    cluster.api.put("resourceclaims", claim("shared", &["a", "b"]));
    node.start();
    let shared = json!({"name": "gpu", "resourceClaimName": "shared"});
    cluster.api.put("pods", pod_with_claim("a", "Never", "web", shared.clone()));
    node.wait_for_event("FailedPrepareDynamicResources", "DRA driver gpu.example.com is not registered")
        .await;
    let _driver = driver.start(&node.dir.path().join("root"));
    cluster.wait_for_pod("a", "ready", is_ready).await;
    cluster.api.put("pods", pod_with_claim("b", "Never", "job", shared));
    cluster.wait_for_pod("b", "done", |p| phase(p) == "Succeeded").await;
    assert_eq!(driver.calls(), ["prepare shared"]);
    driver.fail_with("it is hot");
    assert_eq!(node.cdi_devices().await, ["example.com/gpu=shared"]);
    let containers = cluster.containers().await;
    let running = containers.iter().find(|c| c.state == ContainerState::Running).expect("a container");
    cluster.runtime.exit(&running.id, 0);
    node.wait_for_event("FailedKillPod", "NodeUnprepareResources failed for ResourceClaim shared: it is hot")
        .await;
    assert_eq!(phase(&cluster.api.get("pods", "default", "a").expect("the pod")), "Running");
    driver.fail_with("");
    cluster.wait_for_pod("a", "done", |p| phase(p) == "Succeeded").await;
    assert_eq!(driver.calls().last().map(String::as_str), Some("unprepare shared"));
}

#[tokio::test]
async fn pod_resources_api_lists_dra_devices() {
    let node = DraFixture::new();
    let _driver = node.driver.start(&node.dir.path().join("root"));
    node.cluster.api.put("resourceclaims", claim("one", &["a"]));
    node.start();
    let one = json!({"name": "gpu", "resourceClaimName": "one"});
    node.cluster.api.put("pods", pod_with_claim("a", "Always", "web", one));
    node.cluster.wait_for_pod("a", "ready", is_ready).await;
    let socket = node.dir.path().join("root/pod-resources/kubelet.sock");
    let (link, _connection) = PluginConnection::connect(&socket).await.expect("a connection");
    let timeout = Duration::from_secs(30);
    let list: ListPodResourcesResponse =
        link.call_with_timeout("/v1.PodResourcesLister/List", Empty {}, timeout).await.expect("a list");
    let claim = &list.pods[0].containers[0].claims[0];
    assert_eq!((claim.name.as_str(), claim.namespace.as_str()), ("one", "default"));
    let device = &claim.devices[0];
    assert_eq!((device.driver.as_str(), device.device.as_str()), (DRIVER_NAME, "gpu-0"));
    assert_eq!(device.cdi_devices[0].name, "example.com/gpu=one");
    let get = async |name: &str| {
        let request = GetPodResourcesRequest { name: name.into(), namespace: "default".into() };
        link.call_with_timeout::<_, GetPodResourcesResponse>("/v1.PodResourcesLister/Get", request, timeout)
            .await
    };
    assert_eq!(get("a").await.expect("a pod").pod.as_ref(), list.pods.first());
    let error = get("b").await.expect_err("no pod").to_string();
    assert_eq!(error, "pod b in namespace default not found");
}

#[tokio::test]
async fn runtime_without_cdi_rejects_container_with_dra_claim() {
    let node = DraFixture::new();
    let _driver = node.driver.start(&node.dir.path().join("root"));
    node.cluster.api.put("resourceclaims", claim("one", &["a"]));
    let runtime: Arc<dyn Runtime> = Arc::new(MinimalRuntime(node.cluster.runtime.clone(), Arc::default()));
    let eviction_hard = "".parse().expect("no threshold");
    let config = Config { node_name: "n1".to_owned(), eviction_hard, ..node.config() };
    let agent = Kubelet::new(node.cluster.api.client(), runtime, Vec::new(), node.cluster.clock, config);
    tokio::spawn(agent.expect("an agent").run(node.cluster.shutdown.child_token()));
    let one = json!({"name": "gpu", "resourceClaimName": "one"});
    node.cluster.api.put("pods", pod_with_claim("a", "Always", "web", one));
    let waiting = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    let is_refused = |p: &Value| waiting(p)["reason"] == "CreateContainerConfigError";
    let pod = node.cluster.wait_for_pod("a", "refused", is_refused).await;
    let expected = "CDI devices example.com/gpu=one: not supported by the container runtime";
    assert_eq!(waiting(&pod)["message"], expected);
}

#[tokio::test]
async fn corrupt_dra_checkpoint_prevents_kubelet_start() {
    let node = DraFixture::new();
    let root_dir = node.dir.path().join("root");
    std::fs::create_dir(&root_dir).expect("a folder");
    std::fs::write(root_dir.join("dra_manager_state"), "{").expect("a file");
    let start = |files| {
        let config = Config { root_dir: root_dir.clone(), files, ..Config::default() };
        let runtime: Arc<dyn Runtime> = Arc::new(node.cluster.runtime.clone());
        Kubelet::new(node.cluster.api.client(), runtime, Vec::new(), node.cluster.clock, config)
    };
    let error = start(PodFilesMode::Write).expect_err("nobody knows").to_string();
    assert!(error.ends_with("drain the node and remove this file"), "{error}");
    assert!(start(PodFilesMode::Skip).is_ok(), "nothing of it is real");
}

#[tokio::test]
async fn dra_device_health_appears_in_pod_status_while_driver_runs() {
    let node = DraFixture::new();
    let cluster = &node.cluster;
    let driver = &node.driver;
    let serving = driver.start(&node.dir.path().join("root"));
    cluster.api.put("resourceclaims", claim("shared", &["a"]));
    let _kubelet = node.start();
    cluster.api.put(
        "pods",
        pod_with_claim("a", "Always", "web", json!({"name": "gpu", "resourceClaimName": "shared"})),
    );
    let wait_for = |mut device: Value| async move {
        device["resourceID"] = "example.com/gpu=shared".into();
        let expected = json!([{"name": "claim:gpu", "resources": [device]}]);
        let is_reported =
            |pod: &Value| pod["status"]["containerStatuses"][0]["allocatedResourcesStatus"] == expected;
        cluster.wait_for_pod("a", "with device health", is_reported).await;
    };
    wait_for(json!({"health": "Unknown"})).await;
    driver.report_health(true, "");
    wait_for(json!({"health": "Healthy"})).await;
    driver.report_health(false, "too hot");
    wait_for(json!({"health": "Unhealthy", "message": "too hot"})).await;
    drop(serving);
    wait_for(json!({"health": "Unknown"})).await;
}
