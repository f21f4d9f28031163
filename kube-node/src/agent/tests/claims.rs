//! Pods that claim devices. The time is real, since drivers are on sockets.

use test_support::Deadline;

use super::{isolation::Plain, *};
use crate::{
    claims::tests::{FakeDriver, NAME},
    podresources::{Empty, GetAnswer, GetRequest, Pods},
    rpc::Link,
};

/// A claim that is allocated, and reserved for these pods.
fn claim(name: &str, pods: &[&str]) -> Value {
    let user = |pod: &&str| json!({"resource": "pods", "name": pod, "uid": format!("uid-{pod}")});
    let results = json!([{"driver": NAME, "pool": "n1", "device": "gpu-0", "request": "r"}]);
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

fn claiming(name: &str, policy: &str, image: &str, claim: Value) -> Value {
    let resources = json!({"claims": [{"name": "gpu"}]});
    let mut pod = pod(name, policy, json!([{"name": "c", "image": image, "resources": resources}]));
    pod["spec"]["resourceClaims"] = json!([claim]);
    pod
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

struct Node {
    cluster: Cluster,
    driver: FakeDriver,
    folder: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        Self { cluster: Cluster::new(), driver: FakeDriver::default(), folder }
    }

    fn config(&self) -> Config {
        let folder = self.folder.path();
        Config { root_dir: folder.join("root"), log_dir: folder.join("logs"), ..Config::default() }
    }

    fn start(&self) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        self.cluster.start_with(self.config(), Vec::new())
    }

    /// Waits until an event says this.
    async fn told(&self, reason: &str, text: &str) {
        let is_told = || self.cluster.api.event_messages(reason).iter().any(|told| told.contains(text));
        let wait = async {
            while !is_told() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let told = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(told.is_ok(), "{text:?} is not in {:?}", self.cluster.api.event_messages(reason));
    }

    /// The CDI devices of the only running container.
    async fn devices(&self) -> Vec<String> {
        let containers = self.cluster.containers().await;
        let running: Vec<_> = containers.iter().filter(|c| c.state == ContainerState::Running).collect();
        assert_eq!(running.len(), 1);
        self.cluster.runtime.cdi_devices(&running[0].id)
    }
}

#[tokio::test]
async fn a_pod_begins_with_its_claims_prepared_and_they_outlast_an_agent() {
    let node = Node::new();
    let (cluster, driver) = (&node.cluster, &node.driver);
    let _driver = driver.start(&node.folder.path().join("root"));
    cluster.api.put("resourceclaims", claim("made", &[]));
    let (end, task) = node.start();
    let template = json!({"name": "gpu", "resourceClaimTemplateName": "one-gpu"});
    let mut pod = claiming("a", "Always", "web", template);
    cluster.api.put("pods", pod.clone());
    node.told("FailedPrepareDynamicResources", "pod \"default/a\": ResourceClaim not created yet").await;
    pod["status"]["resourceClaimStatuses"] = json!([{"name": "gpu", "resourceClaimName": "made"}]);
    cluster.api.put("pods", pod);
    node.told("FailedPrepareDynamicResources", "a (uid-a) is not allowed to use ResourceClaim made").await;
    assert_eq!(driver.asked(), [""; 0]);
    cluster.api.put("resourceclaims", claim("made", &["a"]));
    cluster.until("a", "ready", is_ready).await;
    assert_eq!(
        (driver.asked(), node.devices().await),
        (vec!["prepare made".into()], vec!["example.com/gpu=made".to_owned()])
    );
    end.cancel();
    task.await.expect("the agent ends");
    node.start();
    cluster.runtime.exit(&cluster.containers().await[0].id, 1);
    let again = |p: &Value| p["status"]["containerStatuses"][0]["restartCount"] == 1 && is_ready(p);
    cluster.until("a", "restarted", again).await;
    assert_eq!(node.devices().await, ["example.com/gpu=made"]);
    cluster.api.delete("a", 1);
    let deadline = Deadline::start();
    while cluster.api.get("pods", "default", "a").is_some() {
        deadline.sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(driver.asked(), ["prepare made", "unprepare made"]);
}

#[tokio::test]
async fn the_last_pod_of_a_claim_gives_it_back_before_it_is_over() {
    let node = Node::new();
    let (cluster, driver) = (&node.cluster, &node.driver);
    let done = Script { run_for: Some(Duration::from_millis(300)), ..Script::default() };
    cluster.runtime.script("job", done);
    cluster.api.put("resourceclaims", claim("shared", &["a", "b"]));
    node.start();
    let shared = json!({"name": "gpu", "resourceClaimName": "shared"});
    cluster.api.put("pods", claiming("a", "Never", "web", shared.clone()));
    node.told("FailedPrepareDynamicResources", "DRA driver gpu.example.com is not registered").await;
    let _driver = driver.start(&node.folder.path().join("root"));
    cluster.until("a", "ready", is_ready).await;
    cluster.api.put("pods", claiming("b", "Never", "job", shared));
    cluster.until("b", "done", |p| phase(p) == "Succeeded").await;
    assert_eq!(driver.asked(), ["prepare shared"]);
    driver.fail("it is hot");
    assert_eq!(node.devices().await, ["example.com/gpu=shared"]);
    let containers = cluster.containers().await;
    let running = containers.iter().find(|c| c.state == ContainerState::Running).expect("a container");
    cluster.runtime.exit(&running.id, 0);
    node.told("FailedKillPod", "NodeUnprepareResources failed for ResourceClaim shared: it is hot").await;
    assert_eq!(phase(&cluster.api.get("pods", "default", "a").expect("the pod")), "Running");
    driver.fail("");
    cluster.until("a", "done", |p| phase(p) == "Succeeded").await;
    assert_eq!(driver.asked().last().map(String::as_str), Some("unprepare shared"));
}

#[tokio::test]
async fn monitors_see_who_has_which_device() {
    let node = Node::new();
    let _driver = node.driver.start(&node.folder.path().join("root"));
    node.cluster.api.put("resourceclaims", claim("one", &["a"]));
    node.start();
    let one = json!({"name": "gpu", "resourceClaimName": "one"});
    node.cluster.api.put("pods", claiming("a", "Always", "web", one));
    node.cluster.until("a", "ready", is_ready).await;
    let socket = node.folder.path().join("root/pod-resources/kubelet.sock");
    let (link, _connection) = Link::open(&socket).await.expect("a connection");
    let patience = Duration::from_secs(30);
    let list: Pods = link.ask("/v1.PodResourcesLister/List", Empty {}, patience).await.expect("a list");
    let claim = &list.pods[0].containers[0].claims[0];
    assert_eq!((claim.name.as_str(), claim.namespace.as_str()), ("one", "default"));
    let device = &claim.devices[0];
    assert_eq!((device.driver.as_str(), device.device.as_str()), (NAME, "gpu-0"));
    assert_eq!(device.cdi_devices[0].name, "example.com/gpu=one");
    let get = async |name: &str| {
        let question = GetRequest { name: name.into(), namespace: "default".into() };
        link.ask::<_, GetAnswer>("/v1.PodResourcesLister/Get", question, patience).await
    };
    assert_eq!(get("a").await.expect("a pod").pod.as_ref(), list.pods.first());
    let error = get("b").await.expect_err("no pod").to_string();
    assert_eq!(error, "pod b in namespace default not found");
}

#[tokio::test]
async fn a_runtime_that_has_not_heard_of_such_devices_runs_nothing_without_them() {
    let node = Node::new();
    let _driver = node.driver.start(&node.folder.path().join("root"));
    node.cluster.api.put("resourceclaims", claim("one", &["a"]));
    let runtime: Arc<dyn Runtime> = Arc::new(Plain(node.cluster.runtime.clone(), Arc::default()));
    let eviction_hard = "".parse().expect("no threshold");
    let config = Config { node_name: "n1".to_owned(), eviction_hard, ..node.config() };
    let agent = Agent::new(node.cluster.api.client(), runtime, Vec::new(), node.cluster.clock, config);
    tokio::spawn(agent.expect("an agent").run(node.cluster.shutdown.child_token()));
    let one = json!({"name": "gpu", "resourceClaimName": "one"});
    node.cluster.api.put("pods", claiming("a", "Always", "web", one));
    let waiting = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"].clone();
    let is_refused = |p: &Value| waiting(p)["reason"] == "CreateContainerConfigError";
    let pod = node.cluster.until("a", "refused", is_refused).await;
    let expected = "CDI devices example.com/gpu=one: not supported by the container runtime";
    assert_eq!(waiting(&pod)["message"], expected);
}

#[tokio::test]
async fn an_agent_that_does_not_know_what_is_prepared_does_not_start() {
    let node = Node::new();
    let root_dir = node.folder.path().join("root");
    std::fs::create_dir(&root_dir).expect("a folder");
    std::fs::write(root_dir.join("dra_manager_state"), "{").expect("a file");
    let start = |files| {
        let config = Config { root_dir: root_dir.clone(), files, ..Config::default() };
        let runtime: Arc<dyn Runtime> = Arc::new(node.cluster.runtime.clone());
        Agent::new(node.cluster.api.client(), runtime, Vec::new(), node.cluster.clock, config)
    };
    let error = start(Files::Write).expect_err("nobody knows").to_string();
    assert!(error.ends_with("drain the node and remove this file"), "{error}");
    assert!(start(Files::Skip).is_ok(), "nothing of it is real");
}
