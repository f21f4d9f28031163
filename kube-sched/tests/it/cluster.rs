//! Tests of the scheduler against a real, in-process API server.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node, Pod, PodCondition, ServiceAccount};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use kube_api::{ApiServer, Level, User};
use kube_sched::{Config, Scheduler};
use kube_store::MemoryStore;
use serde_json::{Value, from_value, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// An in-process API server with a running scheduler.
pub(crate) struct TestCluster {
    pub(crate) client: Client,
    shutdown: CancellationToken,
    scheduler: JoinHandle<()>,
    _server: ApiServer,
}

impl TestCluster {
    pub(crate) async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    pub(crate) async fn start_with(scheduler: Config) -> Self {
        Self::start_at(Level::V1_35, scheduler).await
    }

    pub(crate) async fn start_at(level: Level, scheduler: Config) -> Self {
        let config =
            kube_api::Config { advertise_address: [192, 0, 2, 1].into(), ..kube_api::Config::default() };
        let server = ApiServer::builder(Arc::new(MemoryStore::new()))
            .config(config)
            .level(level)
            .build()
            .await
            .expect("a server");
        let client = Client::new(server.as_user(User::admin()), "default");
        let account = from_value::<ServiceAccount>(json!({"metadata": {"name": "default"}})).expect("valid");
        let accounts = Api::default_namespaced(client.clone());
        accounts.create(&PostParams::default(), &account).await.expect("an account");
        let scheduler = Scheduler::new(client.clone(), scheduler).expect("valid");
        let mut ready = scheduler.ready();
        let shutdown = CancellationToken::new();
        let scheduler = tokio::spawn(scheduler.run(shutdown.clone()));
        ready.wait_for(|ready| *ready).await.expect("running");
        Self { client, shutdown, scheduler, _server: server }
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        self.scheduler.await.expect("no panic");
    }

    pub(crate) fn pods(&self) -> Api<Pod> {
        Api::default_namespaced(self.client.clone())
    }

    /// Registers a node as a kubelet would; the API server adds the not-ready taint.
    pub(crate) async fn register_node(&self, name: &str, cpu: &str) {
        let node: Node = from_value(json!({"metadata": {"name": name},
            "status": {"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "110"}}}))
        .expect("valid");
        Api::all(self.client.clone()).create(&PostParams::default(), &node).await.expect("registered");
    }

    pub(crate) async fn untaint(&self, name: &str) {
        let patch = Patch::Merge(json!({"spec": {"taints": null}}));
        let nodes: Api<Node> = Api::all(self.client.clone());
        nodes.patch(name, &PatchParams::default(), &patch).await.expect("untainted");
    }

    async fn create(&self, name: &str, cpu: &str) {
        self.create_with(name, cpu, json!({})).await;
    }

    /// Creates a pod with extra spec fields.
    pub(crate) async fn create_with(&self, name: &str, cpu: &str, spec: Value) {
        self.create_labelled(name, cpu, json!({}), spec).await;
    }

    /// Creates a pod with labels and extra spec fields.
    pub(crate) async fn create_labelled(&self, name: &str, cpu: &str, labels: Value, spec: Value) {
        let mut pod = json!({"metadata": {"name": name, "labels": labels}, "spec": {"containers": [
            {"name": "c", "image": "pause", "resources": {"requests": {"cpu": cpu}}}]}});
        for (field, value) in spec.as_object().into_iter().flatten() {
            pod["spec"][field] = value.clone();
        }
        let pod: Pod = from_value(pod).expect("valid");
        self.pods().create(&PostParams::default(), &pod).await.expect("created");
    }

    /// Creates an untainted node that can accept pods immediately.
    pub(crate) async fn ready_node(&self, name: &str, cpu: &str) {
        self.register_node(name, cpu).await;
        self.untaint(name).await;
    }

    /// Waits until the pod satisfies a predicate, for at most 30 seconds.
    pub(crate) async fn wait_for_pod(&self, name: &str, predicate: impl Fn(&Pod) -> bool) -> Pod {
        let waiting = await_condition(self.pods(), name, |pod: Option<&Pod>| pod.is_some_and(&predicate));
        match tokio::time::timeout(Duration::from_secs(30), waiting).await {
            Ok(pod) => pod.expect("a watch").expect("a pod"),
            Err(_) => panic!("waited in vain; the pod is {:#?}", self.pods().get(name).await),
        }
    }

    pub(crate) async fn wait_until_bound(&self, name: &str) -> Pod {
        self.wait_for_pod(name, |pod| node_of(pod).is_some()).await
    }

    /// Waits for the pod's Event with this reason, found by field selector as `kubectl describe` does.
    pub(crate) async fn wait_for_event(&self, pod: &str, reason: &str) -> Event {
        let fields = ListParams::default().fields(&format!("involvedObject.name={pod},reason={reason}"));
        let events: Api<Event> = Api::default_namespaced(self.client.clone());
        let searching = async {
            loop {
                if let Some(event) = events.list(&fields).await.expect("a list").items.pop() {
                    return event;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), searching).await.expect("an event")
    }
}

pub(crate) fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

pub(crate) fn scheduled_condition(pod: &Pod) -> Option<&PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "PodScheduled")
}

/// Whether the pod's `PodScheduled` condition is `Unschedulable` with this message.
fn is_unschedulable(pod: &Pod, message: &str) -> bool {
    scheduled_condition(pod).is_some_and(|condition| {
        condition.status == "False"
            && condition.reason.as_deref() == Some("Unschedulable")
            && condition.message.as_deref() == Some(message)
    })
}

fn message(pod: &Pod) -> &str {
    scheduled_condition(pod).and_then(|condition| condition.message.as_deref()).unwrap_or_default()
}

#[tokio::test]
async fn pending_pods_are_bound_when_nodes_become_ready() {
    let cluster = TestCluster::start().await;
    cluster.create("early", "2").await;
    cluster.wait_for_pod("early", |pod| is_unschedulable(pod, "no nodes available to schedule pods")).await;
    cluster.register_node("small", "1").await;
    cluster.register_node("large", "4").await;
    // The node count in the message depends on how many nodes the scheduler has seen so far.
    let tainted = "node(s) had untolerated taint {node.kubernetes.io/not-ready: }. no new claims to deallocate, preemption: 0/";
    cluster.wait_for_pod("early", |pod| message(pod).contains(tainted)).await;
    cluster.untaint("large").await;
    let pod = cluster.wait_until_bound("early").await;
    assert_eq!(node_of(&pod), Some("large"));
    assert_eq!(scheduled_condition(&pod).map(|condition| condition.status.as_str()), Some("True"));
    let event = cluster.wait_for_event("early", "Scheduled").await;
    assert_eq!(event.message.as_deref(), Some("Successfully assigned default/early to large"));

    // This pod fills the large node, so the others must wait for the small node.
    cluster.create("filler", "2").await;
    assert_eq!(node_of(&cluster.wait_until_bound("filler").await), Some("large"));
    for number in 0..10 {
        cluster.create(&format!("tiny-{number}"), "100m").await;
    }
    cluster.untaint("small").await;
    for number in 0..10 {
        let pod = cluster.wait_until_bound(&format!("tiny-{number}")).await;
        assert_eq!(node_of(&pod), Some("small"));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn unschedulable_pod_reports_reason_until_node_fits() {
    let cluster = TestCluster::start().await;
    for (name, cpu) in [("n1", "1"), ("n2", "4")] {
        cluster.register_node(name, cpu).await;
        cluster.untaint(name).await;
    }
    // Once the pod `first` is bound, the scheduler has seen node `n2` untainted, and so also the earlier
    // update of `n1`.
    cluster.create("first", "3").await;
    assert_eq!(node_of(&cluster.wait_until_bound("first").await), Some("n2"));

    cluster.create("giant", "8").await;
    let message = "0/2 nodes are available: 2 Insufficient cpu. no new claims to deallocate, preemption: 0/2 nodes are available: \
        2 Preemption is not helpful for scheduling.";
    cluster.wait_for_pod("giant", |pod| is_unschedulable(pod, message)).await;
    let event = cluster.wait_for_event("giant", "FailedScheduling").await;
    assert_eq!(event.message.as_deref(), Some(message));
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    assert_eq!(event.reporting_component.as_deref(), Some("default-scheduler"));
    assert_eq!(event.involved_object.kind.as_deref(), Some("Pod"));

    cluster.register_node("n3", "16").await;
    cluster.untaint("n3").await;
    let pod = cluster.wait_until_bound("giant").await;
    assert_eq!(node_of(&pod), Some("n3"));
    assert_eq!(scheduled_condition(&pod).map(|condition| condition.status.as_str()), Some("True"));
    cluster.stop().await;
}
