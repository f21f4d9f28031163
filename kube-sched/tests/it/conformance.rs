//! The sig-scheduling conformance tests that need no running kubelets. Each test's comment names its upstream
//! test. Those for LimitRanges and the PriorityClass endpoints concern the API server, and are in
//! `kube-api/tests/it/scheduling.rs`.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node, Pod};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, from_value, json};

use crate::cluster::{TestCluster, node_of, scheduled_condition};

/// Whether the pod's `PodScheduled` condition is false, with a message that contains `reason`.
fn is_pending_with(pod: &Pod, reason: &str) -> bool {
    scheduled_condition(pod).is_some_and(|condition| {
        condition.status == "False" && condition.message.as_deref().unwrap_or_default().contains(reason)
    })
}

impl TestCluster {
    pub(crate) async fn label_node(&self, node: &str, key: &str, value: &str) {
        let patch = Patch::Merge(json!({"metadata": {"labels": {key: value}}}));
        let nodes: Api<Node> = Api::all(self.client.clone());
        nodes.patch(node, &PatchParams::default(), &patch).await.expect("labelled");
    }

    async fn create_priority_class(&self, name: &str, value: i32) {
        let class: PriorityClass =
            from_value(json!({"metadata": {"name": name}, "value": value})).expect("valid");
        let api: Api<PriorityClass> = Api::all(self.client.clone());
        api.create(&PostParams::default(), &class).await.expect("created");
    }

    /// Creates a pod with a PriorityClass, and the priority that admission resolves it to.
    async fn create_with_priority(&self, name: &str, cpu: &str, class: &str, priority: i32) {
        self.create_with(name, cpu, json!({"priorityClassName": class, "priority": priority})).await;
    }

    /// Force-deletes a terminating pod, as the kubelet does once its containers have exited.
    async fn finish_deletion(&self, name: &str) {
        let now = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() };
        // The pod may already be gone if it had no grace period.
        _ = self.pods().delete(name, &now).await;
    }

    /// Waits until the scheduler has preempted a pod, then completes its deletion.
    async fn wait_until_preempted(&self, name: &str) -> Pod {
        let disrupted = |pod: &Pod| condition(pod, "DisruptionTarget").is_some();
        let pod = self.wait_for_pod(name, disrupted).await;
        self.wait_for_pod(name, |pod| pod.metadata.deletion_timestamp.is_some()).await;
        self.finish_deletion(name).await;
        pod
    }
}

fn condition(pod: &Pod, kind: &str) -> Option<Value> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let found = conditions.iter().find(|condition| condition.type_ == kind)?;
    serde_json::to_value(found).ok()
}

/// SchedulerPredicates: validates resource limits of pods that are allowed to run.
#[tokio::test]
async fn pod_exceeding_node_capacity_stays_pending() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "2").await;
    cluster.create_with("filler", "1500m", json!({})).await;
    cluster.wait_until_bound("filler").await;
    cluster.create_with("additional", "1", json!({})).await;
    cluster.wait_for_pod("additional", |pod| is_pending_with(pod, "Insufficient cpu")).await;
    cluster.stop().await;
}

/// SchedulerPredicates: validates that NodeSelector is respected if matching, and if not matching.
#[tokio::test]
async fn node_selector_is_respected() {
    let cluster = TestCluster::start().await;
    for name in ["n1", "n2"] {
        cluster.ready_node(name, "2").await;
    }
    let selector = json!({"nodeSelector": {"example.com/kind": "42"}});
    cluster.create_with("with-labels", "1", selector).await;
    cluster
        .wait_for_pod("with-labels", |pod| is_pending_with(pod, "didn't match Pod's node affinity/selector"))
        .await;
    cluster.label_node("n2", "example.com/kind", "42").await;
    assert_eq!(node_of(&cluster.wait_until_bound("with-labels").await), Some("n2"));
    cluster.stop().await;
}

/// SchedulerPredicates: validates that there exists conflict between pods with same hostPort and protocol but one using
/// 0.0.0.0 hostIP.
#[tokio::test]
async fn wildcard_host_port_conflicts_with_specific_host_ip() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "2").await;
    let port = |ip: &str, protocol: &str| {
        json!({"containers": [{"name": "c", "image": "pause",
            "ports": [{"containerPort": 80, "hostPort": 54322, "hostIP": ip, "protocol": protocol}]}]})
    };
    cluster.create_with("all", "0", port("0.0.0.0", "TCP")).await;
    cluster.wait_until_bound("all").await;
    cluster.create_with("one", "0", port("127.0.0.1", "TCP")).await;
    cluster.wait_for_pod("one", |pod| is_pending_with(pod, "didn't have free ports")).await;
    cluster.create_with("other", "0", port("127.0.0.1", "UDP")).await;
    cluster.wait_until_bound("other").await;
    cluster.stop().await;
}

/// SchedulerPreemption: validates basic preemption works; validates pod disruption condition is added to the preempted
/// pod.
#[tokio::test]
async fn preemption_evicts_lower_priority_pod_with_disruption_condition() {
    let cluster = TestCluster::start().await;
    cluster.create_priority_class("low", 1).await;
    cluster.create_priority_class("high", 1000).await;
    cluster.ready_node("n", "2").await;
    cluster.create_with_priority("victim", "2", "low", 1).await;
    cluster.wait_until_bound("victim").await;
    cluster.create_with_priority("preemptor", "2", "high", 1000).await;
    let victim = cluster.wait_until_preempted("victim").await;
    let disruption = condition(&victim, "DisruptionTarget").expect("it is there");
    assert_eq!(
        (&disruption["status"], &disruption["reason"]),
        (&json!("True"), &json!("PreemptionByScheduler"))
    );
    assert_eq!(disruption["message"], "default-scheduler: preempting to accommodate a higher priority pod");
    let preemptor = cluster.wait_until_bound("preemptor").await;
    assert_eq!(node_of(&preemptor), Some("n"));
    let event = cluster.wait_for_event("victim", "Preempted").await;
    let uid = preemptor.metadata.uid.unwrap_or_default();
    assert_eq!(event.message, Some(format!("Preempted by pod {uid} on node n")));
    cluster.stop().await;
}

#[tokio::test]
async fn failed_scheduling_names_the_nominated_node_from_1_37() {
    let cluster = TestCluster::start_at(kube_api::Level::V1_37, kube_sched::Config::default()).await;
    cluster.create_priority_class("high", 1000).await;
    cluster.ready_node("n", "2").await;
    cluster.create_with("victim", "2", json!({})).await;
    cluster.wait_until_bound("victim").await;
    cluster.create_with_priority("preemptor", "2", "high", 1000).await;
    let expected =
        "1 Insufficient cpu. preemption: found a potential placement for pod on node n, preempting 1 victims";
    let is_expected =
        |event: &Event| event.message.as_deref().is_some_and(|message| message.ends_with(expected));
    let events: Api<Event> = Api::default_namespaced(cluster.client.clone());
    let searching = async {
        while !events.list(&ListParams::default()).await.expect("a list").iter().any(is_expected) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), searching).await.expect("an event");
    cluster.stop().await;
}

/// SchedulerPreemption: validates lower priority pod preemption by critical pod.
#[tokio::test]
async fn critical_pod_preempts_lower_priority_pod() {
    let cluster = TestCluster::start().await;
    cluster.create_priority_class("low", 1).await;
    cluster.ready_node("n", "2").await;
    cluster.create_with_priority("victim", "2", "low", 1).await;
    cluster.wait_until_bound("victim").await;
    // This PriorityClass exists in every cluster, and admission copies its value into the pod.
    cluster.create_with_priority("critical", "2", "system-cluster-critical", 2_000_000_000).await;
    cluster.wait_until_preempted("victim").await;
    assert_eq!(node_of(&cluster.wait_until_bound("critical").await), Some("n"));
    cluster.stop().await;
}

/// SchedulerPreemption: PreemptionExecutionPath runs ReplicaSets to verify preemption running path. Plain
/// pods stand in for the ReplicaSets.
#[tokio::test]
async fn preemption_evicts_only_lowest_of_four_priorities() {
    let cluster = TestCluster::start().await;
    for level in 1..=4 {
        cluster.create_priority_class(&format!("p{level}"), level).await;
    }
    cluster.ready_node("n", "10").await;
    for (name, cpu, level) in [("p1-a", "2", 1), ("p1-b", "2", 1), ("p2", "3", 2), ("p3", "3", 3)] {
        cluster.create_with_priority(name, cpu, &format!("p{level}"), level).await;
        cluster.wait_until_bound(name).await;
    }
    cluster.create_with_priority("p4", "4", "p4", 4).await;
    for name in ["p1-a", "p1-b"] {
        cluster.wait_until_preempted(name).await;
    }
    cluster.wait_until_bound("p4").await;
    for name in ["p2", "p3"] {
        let pod = cluster.pods().get(name).await.expect("it is still there");
        assert_eq!(condition(&pod, "DisruptionTarget"), None, "{name}");
    }
    cluster.stop().await;
}

/// Pod scheduling readiness: a pod stays pending until its scheduling gates are removed.
#[tokio::test]
async fn gated_pod_is_scheduled_after_gate_removal() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "2").await;
    cluster.create_with("gated", "1", json!({"schedulingGates": [{"name": "example.com/wait"}]})).await;
    cluster.create_with("free", "1", json!({})).await;
    cluster.wait_until_bound("free").await;
    let gated = cluster.pods().get("gated").await.expect("it is there");
    assert_eq!(node_of(&gated), None);
    let patch = Patch::Merge(json!({"spec": {"schedulingGates": []}}));
    cluster.pods().patch("gated", &PatchParams::default(), &patch).await.expect("ungated");
    cluster.wait_until_bound("gated").await;
    cluster.stop().await;
}

/// Not a conformance test: a victim without a grace period is deleted at once, so the preemptor does not wait
/// for a kubelet.
#[tokio::test]
async fn preemption_without_grace_period_needs_no_kubelet() {
    let cluster = TestCluster::start().await;
    cluster.create_priority_class("high", 1000).await;
    cluster.ready_node("n", "2").await;
    for number in 0..4 {
        let spec = json!({"terminationGracePeriodSeconds": 0});
        cluster.create_with(&format!("victim-{number}"), "500m", spec).await;
        cluster.wait_until_bound(&format!("victim-{number}")).await;
    }
    cluster.create_with_priority("preemptor", "2", "high", 1000).await;
    assert_eq!(node_of(&cluster.wait_until_bound("preemptor").await), Some("n"));
    cluster.stop().await;
}
