use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::scheduling_queue::{QueueSizes, SchedulingQueue};
use super::*;
use crate::framework::{ClusterEvent, Profile};
use crate::{NodeInfo, PodInfo};

fn pod(name: &str, priority: i32, spec: Value) -> Arc<PodInfo> {
    let mut pod = json!({"metadata": {"name": name, "namespace": "ns", "uid": name}, "spec": {"containers": [{"name": "c"}], "priority": priority}});
    for (key, value) in spec.as_object().into_iter().flatten() {
        pod["spec"][key] = value.clone();
    }
    Arc::new(PodInfo::parse(serde_json::from_value::<k8s_openapi::api::core::v1::Pod>(pod).unwrap()).unwrap())
}

fn node_added(tainted: bool) -> ClusterEvent {
    let taints = if tainted { json!([{"key": "a", "effect": "NoSchedule"}]) } else { json!([]) };
    let node = json!({"metadata": {"name": "n"}, "spec": {"taints": taints}});
    ClusterEvent::NodeAdded(Arc::new(NodeInfo::parse(&serde_json::from_value(node).unwrap()).unwrap()))
}

struct QueueFixture {
    queue: SchedulingQueue,
    now: Instant,
}

impl QueueFixture {
    fn new() -> Self {
        Self {
            queue: SchedulingQueue::new(QueueConfig::default(), [Arc::new(Profile::default())]),
            now: Instant::now(),
        }
    }

    fn add(&mut self, name: &str, priority: i32) {
        self.queue.upsert(pod(name, priority, json!({})), self.now);
    }

    fn advance_millis(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
    }

    fn pop(&mut self) -> Option<String> {
        self.queue.pop(self.now).map(|queued| {
            self.queue.done(&queued.pod.key);
            queued.pod.name().to_owned()
        })
    }

    fn fail(&mut self, rejected_by: &[&'static str]) {
        let queued = self.queue.pop(self.now).expect("a pod is active");
        self.queue.fail(queued, rejected_by.to_vec(), self.now);
    }
}

#[test]
fn queue_orders_by_priority_then_fifo() {
    let mut fixture = QueueFixture::new();
    for (name, priority) in [("a", 0), ("b", 5), ("c", 0), ("d", 5)] {
        fixture.add(name, priority);
        fixture.advance_millis(1);
    }
    let order: Vec<_> = std::iter::from_fn(|| fixture.pop()).collect();
    assert_eq!(order, ["b", "d", "a", "c"]);
}

#[test]
fn queue_backoff_doubles_from_1s_to_10s() {
    let mut fixture = QueueFixture::new();
    fixture.add("a", 0);
    for seconds in [1_u64, 2, 4, 8, 10, 10] {
        fixture.fail(&[]);
        assert_eq!(fixture.queue.next_deadline(), Some(fixture.now + Duration::from_secs(seconds)));
        fixture.advance_millis(seconds * 1000 - 1);
        assert!(fixture.queue.pop(fixture.now).is_none());
        fixture.advance_millis(1);
    }
    assert_eq!(fixture.pop().as_deref(), Some("a"));
}

#[test]
fn queue_requeues_only_on_events_accepted_by_queueing_hints() {
    let mut fixture = QueueFixture::new();
    fixture.add("a", 0);
    fixture.fail(&["TaintToleration"]);
    assert_eq!(fixture.queue.sizes(), QueueSizes { unschedulable: 1, ..QueueSizes::default() });
    fixture.queue.on_event(&node_added(true), fixture.now);
    assert_eq!(fixture.queue.sizes().unschedulable, 1, "the new node is tainted too");
    fixture.queue.on_event(&node_added(false), fixture.now);
    assert_eq!(fixture.queue.sizes().backoff, 1, "the back-off is not over");
    fixture.advance_millis(1000);
    fixture.fail(&["TaintToleration"]);
    fixture.advance_millis(2000);
    fixture.queue.on_event(&node_added(false), fixture.now);
    assert_eq!(fixture.queue.sizes().active, 1, "the back-off was over");
}

#[test]
fn queue_replays_events_for_in_flight_pod() {
    let mut fixture = QueueFixture::new();
    fixture.queue.on_event(&node_added(false), fixture.now);
    fixture.add("a", 0);
    let queued = fixture.queue.pop(fixture.now).unwrap();
    fixture.queue.on_event(&node_added(false), fixture.now);
    fixture.queue.fail(queued, vec!["TaintToleration"], fixture.now);
    assert_eq!(fixture.queue.sizes().backoff, 1);
    fixture.advance_millis(1000);
    let queued = fixture.queue.pop(fixture.now).unwrap();
    fixture.queue.on_event(&node_added(true), fixture.now);
    fixture.queue.fail(queued, vec!["TaintToleration"], fixture.now);
    assert_eq!(fixture.queue.sizes().unschedulable, 1, "that event could not help");
}

#[test]
fn queue_flushes_unschedulable_pods_after_five_minutes() {
    let mut fixture = QueueFixture::new();
    fixture.add("a", 0);
    fixture.fail(&["TaintToleration"]);
    assert_eq!(fixture.queue.next_deadline(), Some(fixture.now + Duration::from_secs(300)));
    fixture.advance_millis(299_999);
    assert_eq!(fixture.pop(), None);
    fixture.advance_millis(1);
    assert_eq!(fixture.pop().as_deref(), Some("a"));
}

#[test]
fn queue_keeps_pod_gated_until_gates_are_removed() {
    let mut fixture = QueueFixture::new();
    fixture.queue.upsert(pod("a", 0, json!({"schedulingGates": [{"name": "g"}]})), fixture.now);
    fixture.queue.on_event(&node_added(false), fixture.now);
    assert_eq!(fixture.queue.sizes(), QueueSizes { gated: 1, ..QueueSizes::default() });
    assert_eq!(fixture.queue.next_deadline(), None);
    fixture.add("a", 0);
    assert_eq!(fixture.pop().as_deref(), Some("a"));
}

#[test]
fn queue_handles_in_flight_pod_removal_and_update() {
    let mut fixture = QueueFixture::new();
    fixture.add("a", 0);
    let queued = fixture.queue.pop(fixture.now).unwrap();
    fixture.queue.remove("ns/a");
    fixture.queue.fail(queued, Vec::new(), fixture.now);
    assert_eq!(fixture.queue.sizes(), QueueSizes::default(), "removed while in flight");

    fixture.add("b", 0);
    let queued = fixture.queue.pop(fixture.now).unwrap();
    let tolerant = pod("b", 0, json!({"tolerations": [{"operator": "Exists"}]}));
    fixture.queue.upsert(tolerant, fixture.now);
    fixture.queue.fail(queued, vec!["TaintToleration"], fixture.now);
    assert_eq!(fixture.queue.sizes().backoff, 1, "the change may help");
    fixture.advance_millis(1000);
    assert_eq!(fixture.queue.pop(fixture.now).unwrap().pod.tolerations().len(), 1);
}

#[test]
fn backoff_pods_pop_early_only_when_active_queue_empty() {
    let mut fixture = QueueFixture::new();
    for name in ["a", "b"] {
        fixture.add(name, 0);
        fixture.fail(&["TaintToleration"]);
    }
    fixture.queue.on_event(&node_added(false), fixture.now);
    fixture.add("fresh", 0);
    assert_eq!(fixture.queue.sizes(), QueueSizes { active: 1, backoff: 2, ..QueueSizes::default() });
    let order: Vec<_> = std::iter::from_fn(|| fixture.pop()).collect();
    assert_eq!(order, ["fresh", "a", "b"]);
    fixture.add("failed", 0);
    fixture.fail(&[]);
    assert!(!fixture.queue.has_active(), "an error is not repeated at once");
    assert_eq!(fixture.pop(), None);
}

#[test]
fn preemptor_waiting_for_victims_ignores_events_until_released() {
    let mut fixture = QueueFixture::new();
    let hold = |fixture: &mut QueueFixture| {
        let queued = fixture.queue.pop(fixture.now).expect("a pod is active");
        fixture.queue.on_event(&node_added(false), fixture.now);
        fixture.queue.hold(queued, vec!["TaintToleration"], fixture.now);
        fixture.queue.on_event(&node_added(false), fixture.now);
        assert_eq!(fixture.queue.sizes(), QueueSizes { unschedulable: 1, ..QueueSizes::default() });
    };
    fixture.add("a", 0);
    hold(&mut fixture);
    fixture.advance_millis(1000);
    fixture.queue.release("ns/b", fixture.now);
    assert!(!fixture.queue.has_active(), "that was another pod");
    fixture.queue.release("ns/a", fixture.now);
    assert_eq!(fixture.queue.sizes().active, 1);

    hold(&mut fixture);
    fixture.queue.give_up("ns/a", fixture.now);
    assert!(!fixture.queue.has_active(), "the back-off is not over");
    fixture.advance_millis(2000);
    hold(&mut fixture);
    fixture.advance_millis(300_000);
    assert_eq!(fixture.pop().as_deref(), Some("a"), "nobody is held longer than others wait");
}

#[test]
fn queue_does_not_scan_pods_for_unrelated_events() {
    let mut fixture = QueueFixture::new();
    for number in 0..20_000 {
        let gated = json!({"schedulingGates": [{"name": "g"}]});
        fixture.queue.upsert(pod(&format!("gated-{number}"), 0, gated), fixture.now);
    }
    let event = node_added(false);
    // Scanning every pod on every event would take 2e9 steps, and the test would time out.
    for _ in 0..100_000 {
        fixture.queue.on_event(&event, fixture.now);
    }
    assert_eq!(fixture.queue.sizes().gated, 20_000);
    fixture.queue.on_event(&ClusterEvent::Unknown, fixture.now);
    assert_eq!(fixture.queue.sizes().gated, 20_000, "their gates are still there");
}

#[test]
fn queue_counts_incoming_pods_by_event() {
    let mut fixture = QueueFixture::new();
    fixture.add("a", 0);
    fixture.fail(&["TaintToleration"]);
    fixture.queue.on_event(&node_added(false), fixture.now);
    fixture.advance_millis(1000);
    fixture.queue.flush(fixture.now);
    let counts: Vec<_> =
        fixture.queue.take_arrivals().into_iter().map(|(a, n)| (a.queue, a.cause, n)).collect();
    assert_eq!(
        counts,
        [
            ("active", "BackoffComplete", 1),
            ("active", "UnschedulablePodAdd", 1),
            ("backoff", "NodeAdd", 1),
            ("unschedulable", "ScheduleAttemptFailure", 1)
        ]
    );
    assert!(fixture.queue.take_arrivals().is_empty());
}

#[test]
fn queue_counts_rejected_pods_per_plugin() {
    let mut fixture = QueueFixture::new();
    let counts = |fixture: &mut QueueFixture| -> Vec<_> {
        fixture.queue.take_rejections().map(|one| (one.profile, one.plugin, one.pods)).collect()
    };
    for name in ["a", "b"] {
        fixture.add(name, 0);
        fixture.fail(&["NodeAffinity", "TaintToleration"]);
    }
    assert_eq!(counts(&mut fixture), [(0, "NodeAffinity", 2), (0, "TaintToleration", 2)]);
    assert!(counts(&mut fixture).is_empty(), "nothing has changed");
    fixture.queue.on_event(&node_added(false), fixture.now);
    fixture.advance_millis(1000);
    fixture.queue.flush(fixture.now);
    assert!(counts(&mut fixture).iter().all(|(_, _, pods)| *pods == 2), "they only wait elsewhere");
    assert!(fixture.pop().is_some());
    assert_eq!(counts(&mut fixture), [(0, "NodeAffinity", 1), (0, "TaintToleration", 1)]);
    assert!(fixture.queue.remove("ns/a") | fixture.queue.remove("ns/b"));
    assert_eq!(counts(&mut fixture), [(0, "NodeAffinity", 0), (0, "TaintToleration", 0)]);
}

/// Returns how many failing attempts of `millis` each precede that of a newer pod in another namespace.
fn attempts_before_bystander(millis: u64, bystander_priority: i32) -> usize {
    let mut fixture = QueueFixture::new();
    for number in 0..50 {
        fixture.add(&number.to_string(), 0);
    }
    fixture.advance_millis(1);
    let bystander =
        PodInfo { key: "other/web".into(), ..(*pod("web", bystander_priority, json!({}))).clone() };
    fixture.queue.upsert(Arc::new(bystander), fixture.now);

    let mut attempts = 0;
    while let Some(queued) = fixture.queue.pop(fixture.now)
        && queued.pod.namespace() != "other"
    {
        fixture.queue.fail(queued, vec!["NodeResourcesFit"], fixture.now);
        fixture.advance_millis(millis);
        attempts += 1;
    }
    attempts
}

#[test]
fn failing_namespace_lets_others_of_its_priority_overtake() {
    assert_eq!(attempts_before_bystander(100, 0), 5);
    assert_eq!(attempts_before_bystander(100, -1), 50, "priority comes first");
    assert_eq!(attempts_before_bystander(1, 0), 50, "a short backlog keeps its order");
}
