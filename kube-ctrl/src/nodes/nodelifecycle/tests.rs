use super::eviction_limiter::{EvictionDecision, EvictionLimiter};
use super::health::{self, observe_heartbeat};
use super::taints::{NoExecuteTaintUpdate, desired_taints};
use crate::Clock;
use crate::config::{Config, EvictionRates};
use crate::objects::nodes;
use crate::runner::{Action, Informers, Key, Reconcile};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const GRACE: health::HeartbeatGracePeriods =
    health::HeartbeatGracePeriods { monitor: Duration::from_secs(40), startup: Duration::from_secs(60) };

fn at(time: &str) -> Timestamp {
    format!("2026-01-01T{time}Z").parse().unwrap()
}

fn node(conditions: &[(&str, &str)], taints: Value) -> Node {
    let conditions: Vec<Value> =
        conditions.iter().map(|(type_, status)| json!({"type": type_, "status": status})).collect();
    serde_json::from_value(json!({
        "metadata": {"name": "n", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"taints": taints},
        "status": {"conditions": conditions},
    }))
    .unwrap()
}

#[test]
fn node_taints_follow_conditions_and_keep_unmanaged_taints() {
    let check = |conditions: &[(&str, &str)], mode, before: &[(&str, &str)], expected: Option<&[&str]>| {
        let taints: Vec<Value> =
            before.iter().map(|(key, effect)| json!({"key": key, "effect": effect})).collect();
        let found = desired_taints(&node(conditions, taints.into()), mode, at("00:10:00"));
        let found =
            found.map(|taints| taints.iter().map(|t| format!("{}:{}", t.key, t.effect)).collect::<Vec<_>>());
        let expected = expected.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>());
        assert_eq!(found, expected, "{conditions:?} {mode:?} {before:?}");
    };
    let unreachable = "node.kubernetes.io/unreachable";
    let not_ready = "node.kubernetes.io/not-ready";
    let no_schedule = "node.kubernetes.io/unreachable:NoSchedule";
    let no_execute = "node.kubernetes.io/unreachable:NoExecute";
    check(&[("Ready", "True")], NoExecuteTaintUpdate::Apply, &[], None);
    check(&[("Ready", "Unknown")], NoExecuteTaintUpdate::Apply, &[], Some(&[no_schedule, no_execute]));
    check(&[("Ready", "Unknown")], NoExecuteTaintUpdate::KeepExisting, &[], Some(&[no_schedule]));
    check(
        &[("Ready", "Unknown")],
        NoExecuteTaintUpdate::Remove,
        &[(unreachable, "NoSchedule"), (unreachable, "NoExecute")],
        Some(&[no_schedule]),
    );
    check(
        &[("Ready", "Unknown")],
        NoExecuteTaintUpdate::KeepExisting,
        &[(unreachable, "NoSchedule"), (unreachable, "NoExecute")],
        None,
    );
    check(
        &[("Ready", "True")],
        NoExecuteTaintUpdate::KeepExisting,
        &[("mine", "NoExecute"), (not_ready, "NoExecute")],
        Some(&["mine:NoExecute"]),
    );
    check(
        &[("Ready", "True"), ("DiskPressure", "True")],
        NoExecuteTaintUpdate::Apply,
        &[],
        Some(&["node.kubernetes.io/disk-pressure:NoSchedule"]),
    );
}

#[test]
fn node_heartbeat_counts_only_when_lease_changes() {
    let lease = |renewed: &str| Some(MicroTime(at(renewed)));
    let node = node(&[("Ready", "True")], json!([]));
    let first = observe_heartbeat(None, &node, lease("00:00:10"), at("00:01:00"));
    let same = observe_heartbeat(Some(&first), &node, lease("00:00:10"), at("00:01:30"));
    assert_eq!(
        same.observed_at,
        at("00:01:00"),
        "the same renewal is no sign of life, however the clocks stand"
    );
    assert!(!health::is_heartbeat_expired(&node, &same, GRACE, at("00:01:40")));
    assert!(health::is_heartbeat_expired(&node, &same, GRACE, at("00:01:41")));
    let renewed = observe_heartbeat(Some(&same), &node, lease("00:00:20"), at("00:01:41"));
    assert!(!health::is_heartbeat_expired(&node, &renewed, GRACE, at("00:02:21")));
}

#[test]
fn ready_condition_without_heartbeat_time_starts_grace_period() {
    let registered = observe_heartbeat(None, &node(&[], json!([])), None, at("00:00:00"));
    let ready = node(&[("Ready", "True")], json!([]));

    for previous in [None, Some(&registered)] {
        let first = observe_heartbeat(previous, &ready, None, at("00:00:50"));
        let later = observe_heartbeat(Some(&first), &ready, None, at("00:01:00"));
        assert!(!health::is_heartbeat_expired(&ready, &later, GRACE, at("00:01:30")));
        assert!(health::is_heartbeat_expired(&ready, &later, GRACE, at("00:01:31")));
    }
}

#[test]
fn node_without_status_gets_startup_grace_period() {
    let node = node(&[], json!([]));
    let first = observe_heartbeat(None, &node, None, at("00:00:30"));
    assert!(!health::is_heartbeat_expired(&node, &first, GRACE, at("00:01:00")));
    assert!(health::is_heartbeat_expired(&node, &first, GRACE, at("00:01:01")));
    let silenced = health::with_unknown_conditions(&node, at("00:01:01")).unwrap();
    assert_eq!(
        nodes::condition(&silenced, "Ready").unwrap().reason.as_deref(),
        Some("NodeStatusNeverUpdated")
    );
    assert_eq!(health::with_unknown_conditions(&silenced, at("00:02:00")), None);
}

fn health_counter(nodes: &[Arc<Node>]) -> impl Fn(&str) -> usize {
    |index_key| {
        nodes
            .iter()
            .flat_map(|node| super::eviction_limiter::health_index_keys(node))
            .filter(|own| own == index_key)
            .count()
    }
}

#[test]
fn node_eviction_is_rate_limited_and_stops_on_mass_failure() {
    let up = || Arc::new(node(&[("Ready", "True")], json!([])));
    let down = || Arc::new(node(&[("Ready", "Unknown")], json!([])));
    let mut limiter = EvictionLimiter::default();
    assert_eq!(
        limiter.allow(&down(), health_counter(&[down(), down()]), at("00:00:00")),
        EvictionDecision::Disabled
    );
    let some = [up(), up(), up(), down(), down()];
    assert_eq!(limiter.allow(&down(), health_counter(&some), at("00:00:00")), EvictionDecision::Allowed);
    assert_eq!(limiter.allow(&down(), health_counter(&some), at("00:00:09")), EvictionDecision::RateLimited);
    assert_eq!(limiter.allow(&down(), health_counter(&some), at("00:00:10")), EvictionDecision::Allowed);
    let most = [up(), down(), down(), down()];
    assert_eq!(
        limiter.allow(&down(), health_counter(&most), at("01:00:00")),
        EvictionDecision::RateLimited,
        "most of a small zone is down"
    );
}

#[test]
fn node_eviction_rate_limit_is_per_zone() {
    let placed = |region: &str, ready: &str| {
        let mut node = node(&[("Ready", ready)], json!([]));
        let labels = [("topology.kubernetes.io/region", region), ("topology.kubernetes.io/zone", "a")];
        node.metadata.labels = Some(labels.map(|(key, value)| (key.into(), value.into())).into());
        Arc::new(node)
    };
    let east = placed("east", "Unknown");
    let west = placed("west", "Unknown");
    let all = [placed("east", "True"), east.clone(), east.clone(), east.clone(), west.clone()];
    let mut limiter =
        EvictionLimiter::new(EvictionRates { large_cluster_size_threshold: 3, ..EvictionRates::default() });
    assert_eq!(limiter.allow(&east, health_counter(&all), at("00:00:00")), EvictionDecision::Allowed);
    assert_eq!(
        limiter.allow(&west, health_counter(&all), at("00:00:00")),
        EvictionDecision::Allowed,
        "a zone of that name elsewhere"
    );
    assert_eq!(
        limiter.allow(&east, health_counter(&all), at("00:01:39")),
        EvictionDecision::RateLimited,
        "most of a large zone is down"
    );
    assert_eq!(limiter.allow(&east, health_counter(&all), at("00:01:40")), EvictionDecision::Allowed);
    let mut never =
        EvictionLimiter::new(EvictionRates { node_eviction_rate: 0.0, ..EvictionRates::default() });
    assert_eq!(never.allow(&west, health_counter(&all), at("00:00:00")), EvictionDecision::RateLimited);
}

#[test]
fn node_eviction_ignores_excluded_nodes_and_skips_rate_limit_if_tainted() {
    let node = |ready: &str, mut node: Value| -> Arc<Node> {
        node["status"] = json!({"conditions": [{"type": "Ready", "status": ready}]});
        Arc::new(serde_json::from_value(node).unwrap())
    };
    let excluded =
        node("True", json!({"metadata": {"labels": {"node.kubernetes.io/exclude-disruption": ""}}}));
    let down = node(
        "Unknown",
        json!({"spec": {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]}}),
    );
    let mut limiter =
        EvictionLimiter::new(EvictionRates { node_eviction_rate: 0.0, ..EvictionRates::default() });
    assert_eq!(
        limiter.allow(&down, health_counter(&[excluded, down.clone()]), at("00:00:00")),
        EvictionDecision::Disabled
    );
    assert_eq!(
        limiter.allow(&down, health_counter(&[node("True", json!({})), down.clone()]), at("00:00:00")),
        EvictionDecision::Allowed
    );
}

#[test]
fn node_zone_prefers_beta_labels() {
    let labels = json!({"failure-domain.beta.kubernetes.io/zone": "z", "topology.kubernetes.io/region": "r"});
    let node = serde_json::from_value(json!({"metadata": {"labels": labels}})).unwrap();
    assert_eq!(nodes::zone_key(&node), "r:\0:z");
}

#[tokio::test(start_paused = true)]
async fn ready_node_is_next_checked_after_its_last_lease_renewal_expires() {
    let informers = Informers::unresponsive();
    let config = Config { clock: Clock::anchored(at("00:10:00")), ..Config::default() };
    let controller = super::NodeLifecycleController::new(&informers, &config);
    controller.watch_leases();
    let seconds_to_next_check = async |ready: &str| {
        controller.nodes.apply(node(&[("Ready", ready)], json!([])));
        let view = controller.observe(&Key::cluster("n")).await.unwrap().unwrap();
        controller.plan(&view, config.clock.now()).requeue.unwrap().as_secs()
    };
    assert_eq!(seconds_to_next_check("True").await, 55);

    for namespace in ["kube-node-lease", "other"] {
        tokio::time::advance(Duration::from_secs(10)).await;
        let spec = json!({"renewTime": MicroTime(config.clock.now())});
        let lease = json!({"metadata": {"namespace": namespace, "name": "n"}, "spec": spec});
        controller.leases.apply(serde_json::from_value(lease).unwrap());
    }
    assert_eq!(seconds_to_next_check("True").await, 45);
    assert_eq!(seconds_to_next_check("False").await, 5);
}

/// Returns a client of a 1.37 API server at which only the node `alive` renews its Lease.
fn client_with_one_live_node(clock: Clock) -> kube::Client {
    let server = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
        let body = match request.uri().path().rsplit('/').next().unwrap() {
            "version" => json!({"major": "1", "minor": "37"}),
            name => {
                let spec = json!({"renewTime": (name == "alive").then(|| MicroTime(clock.now()))});
                let metadata = json!({"namespace": "kube-node-lease", "name": name, "resourceVersion": "9"});
                json!({"metadata": metadata, "spec": spec})
            }
        };
        http::Response::builder().body(kube::client::Body::from(body.to_string().into_bytes()))
    });
    kube::Client::new(server, "default")
}

#[tokio::test(start_paused = true)]
async fn stale_lease_cache_does_not_mark_node_not_ready() {
    let config = Config { clock: Clock::anchored(at("00:10:00")), ..Config::default() };
    // These informers are never started, so their Lease cache stays stale.
    let informers = Arc::new(Informers::new(client_with_one_live_node(config.clock), 1));
    let controller = super::NodeLifecycleController::new(&informers, &config);
    let is_marked = async |name: &str| {
        let view = controller.observe(&Key::cluster(name)).await.unwrap().unwrap();
        let plan = controller.plan(&view, config.clock.now());
        plan.actions.iter().any(|action| matches!(action, Action::UpdateStatus(_)))
    };
    for name in ["alive", "dead"] {
        let mut ready = node(&[("Ready", "True")], json!([]));
        ready.metadata.name = Some(name.into());
        controller.nodes.apply(ready);
        assert!(!is_marked(name).await);
    }

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!([is_marked("alive").await, is_marked("dead").await], [false, true]);
}
