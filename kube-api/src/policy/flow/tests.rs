use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube_api_http::request::RequestInfo;
use kube_api_http::user::User;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::borrow::{PriorityLevelSeatDemand, allocate_seats};
use super::defaults::defaults;
use super::demand::SeatDemandStats;
use super::level::{PriorityLevels, SeatRequest};
use super::metrics::RequestKind;
use super::nodes::{NodeRequest, NodeRequestPacer, max_pacing_wait};
use super::plan::{CompiledFlowConfig, CompiledFlowSchema};
use super::queues::{ExecutingRequest, QueueDecision, QueueSet, QueueSetLimits, RejectReason};
use super::reconcile::{FlowObjectChange, pending_writes, with_dangling_condition};
use super::retry::RetryAfterTracker;
use super::*;
use crate::catalog::view::WatchedObjects;

/// Returns the default APF objects plus `more`.
fn objects(more: &[(StaticGroupResource, Value)]) -> WatchedObjects {
    let mut objects = WatchedObjects::new(KINDS);
    let defaults = defaults().into_iter().map(|default| (default.kind, default.object));
    for (kind, object) in defaults.chain(more.iter().cloned()) {
        objects.add(kind, object);
    }
    objects
}

fn one_seat(flow: u64) -> SeatRequest {
    SeatRequest { seats: 1, flow, kind: RequestKind::Mutating, queue_timeout: Duration::from_secs(15) }
}

fn info(method: &str, target: &str) -> RequestInfo {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    RequestInfo::parse(&Method::from_bytes(method.as_bytes()).unwrap(), path, query).unwrap()
}

#[tokio::test]
async fn apf_classifies_request_by_first_matching_flow_schema() {
    let own = json!({"metadata": {"name": "own"}, "spec": {
    "matchingPrecedence": 9000, "priorityLevelConfiguration": {"name": "system"}, "rules": [{
        "subjects": [{"kind": "User", "user": {"name": "ann"}}],
        "resourceRules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["a"]}],
    }]}});
    let lost = json!({"metadata": {"name": "lost"}, "spec": {
        "matchingPrecedence": 2, "priorityLevelConfiguration": {"name": "gone"}, "rules": []}});
    let plan =
        CompiledFlowConfig::new(&objects(&[(SCHEMAS, own), (SCHEMAS, lost)]), &PriorityLevels::new(600));
    let account = User::new("system:serviceaccount:kube-system:dns", ["system:serviceaccounts"]);
    let node = User::new("system:node:a", ["system:nodes"]);
    let manager = User::new("system:kube-controller-manager", [""; 0]);
    let ann = User::new("ann", ["people"]);
    let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/a";
    for (user, method, target, schema) in [
        (&User::admin(), "GET", "/api/v1/pods", "exempt"),
        (&User::anonymous(), "GET", "/livez/ping", "probes"),
        (&User::anonymous(), "GET", "/livezz", "global-default"),
        (&manager, "PUT", lease, "system-leader-election"),
        (&manager, "PATCH", lease, "kube-controller-manager"),
        (&node, "PUT", lease, "system-node-high"),
        (&node, "PATCH", "/api/v1/nodes/a/status", "system-node-high"),
        (&node, "GET", "/api/v1/pods", "system-nodes"),
        (&account, "GET", "/api/v1/pods", "kube-system-service-accounts"),
        (&ann, "GET", "/api/v1/namespaces/a/pods/b", "own"),
        (&ann, "GET", "/api/v1/namespaces/b/pods/b", "global-default"),
        (&User::default(), "GET", "/api/v1/pods", "catch-all"),
    ] {
        let found = plan.matching_schema(user, &info(method, target)).unwrap();
        assert_eq!(found.name, schema, "{} {method} {target}", user.name);
    }
    let allocation =
        |name: &str| plan.schemas.iter().find(|schema| schema.name == name).unwrap().level.allocation();
    let system = allocation("system-nodes");
    assert_eq!(
        (system.nominal, system.lower, allocation("exempt").nominal),
        (74, 50, 0),
        "as a stock server has them"
    );
}

#[tokio::test]
async fn apf_adds_mandatory_objects_when_missing() {
    let plan = CompiledFlowConfig::new(&WatchedObjects::new(KINDS), &PriorityLevels::new(600));
    let names: Vec<&str> = plan.schemas.iter().map(|schema| schema.name.as_str()).collect();
    assert_eq!(names, ["exempt", "catch-all"]);
    assert_eq!(
        plan.pending_writes.iter().filter(|due| matches!(due.change, FlowObjectChange::Create(_))).count(),
        19
    );
}

#[test]
fn apf_reconciles_default_objects_unless_opted_out() {
    let changed = |name: &str, kind: StaticGroupResource, change: &dyn Fn(&mut Value)| {
        let mut all = WatchedObjects::new(KINDS);
        for default in defaults() {
            let mut object = default.object;
            if default.kind == SCHEMAS {
                let condition = pending_writes(&objects(&[]))
                    .into_iter()
                    .find(|due| due.kind == SCHEMAS && due.name == default.name);
                let Some(FlowObjectChange::Condition(condition)) = condition.map(|due| due.change) else {
                    panic!("{}", default.name)
                };
                object = with_dangling_condition(object, &condition, "2026-01-01T00:00:00Z");
            }
            if (default.name, default.kind) == (name, kind) {
                change(&mut object);
            }
            all.add(default.kind, object);
        }
        pending_writes(&all)
    };
    let no_change = |_: &mut Value| ();
    assert_eq!(changed("", LEVELS, &no_change), []);
    // Mandatory objects are restored, and so are other defaults without the opt-out annotation.
    let precedence = |object: &mut Value| object["spec"]["matchingPrecedence"] = 7.into();
    for name in ["catch-all", "service-accounts"] {
        assert_eq!(changed(name, SCHEMAS, &precedence).len(), 1, "{name}");
    }
    let opt_out = |object: &mut Value| {
        precedence(object);
        object["metadata"]["annotations"] = json!({"apf.kubernetes.io/autoupdate-spec": "false"});
    };
    assert_eq!(changed("service-accounts", SCHEMAS, &opt_out), []);
    let lends = |object: &mut Value| object["spec"]["exempt"]["lendablePercent"] = 50.into();
    assert_eq!(changed("exempt", LEVELS, &lends), [], "how much it has is for administrators to say");
    let dangles = |object: &mut Value| object["spec"]["priorityLevelConfiguration"]["name"] = "x".into();
    let due = changed("global-default", SCHEMAS, &dangles);
    assert!(
        due.iter()
            .any(|due| matches!(&due.change, FlowObjectChange::Condition(is) if is["status"] == "True")),
        "{due:?}"
    );
}

/// Returns a queue set with two queues and a hand size of one.
fn queues(seats: u32, length: usize) -> QueueSet<&'static str> {
    QueueSet::new(
        QueueSetLimits { seats: Some(seats), queues: 2, hand_size: 1, queue_length_limit: length },
        Instant::now(),
    )
}

fn expect_ticket(verdict: QueueDecision) -> ExecutingRequest {
    let QueueDecision::Serve(ticket) = verdict else { panic!("{verdict:?}") };
    ticket
}

#[tokio::test(start_paused = true)]
async fn fair_queuing_prevents_starvation_by_busy_flow() {
    let mut queues = queues(1, 10);
    let mut running = expect_ticket(queues.arrive(1, 0, Instant::now()));
    // Flow 0 floods its queue before flow 1 arrives.
    for (flow, name) in [(0, "many"), (0, "many"), (0, "many"), (1, "one"), (1, "one")] {
        let QueueDecision::Wait(queue) = queues.arrive(1, flow, Instant::now()) else { panic!("{name}") };
        queues.enqueue(queue, 1, name);
    }
    let mut order = Vec::new();
    loop {
        tokio::time::advance(Duration::from_secs(1)).await;
        queues.finish(running, Instant::now());
        let Some((name, ticket)) = queues.dispatch_next() else { break };
        order.push(name);
        running = ticket;
    }
    assert_eq!(order, ["one", "many", "one", "many", "many"]);
    assert_eq!((queues.running, queues.seats, queues.waiting), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn fair_queuing_enforces_queue_length_and_concurrency_limits() {
    let now = Instant::now();
    let mut queues = queues(2, 1);
    let wide = expect_ticket(queues.arrive(5, 0, now));
    assert_eq!(queues.arrive(1, 0, now), QueueDecision::Wait(0), "who wants more than there is has it all");
    let first = queues.enqueue(0, 1, "first");
    assert_eq!(queues.arrive(1, 0, now), QueueDecision::Refuse(RejectReason::QueueFull));
    assert_eq!(queues.arrive(1, 1, now), QueueDecision::Wait(1), "others have a queue of their own");
    queues.enqueue(1, 5, "wide");
    assert_eq!((queues.cancel(0, first, now), queues.cancel(0, first, now)), (Some("first"), None));
    queues.finish(wide, now);
    assert_eq!(queues.dispatch_next().map(|(name, _)| name), Some("wide"));
    assert!(queues.dispatch_next().is_none());
    queues.set_limits(QueueSetLimits { seats: Some(1), queues: 0, hand_size: 0, queue_length_limit: 0 }, now);
    assert_eq!(queues.arrive(1, 0, now), QueueDecision::Refuse(RejectReason::ConcurrencyLimit));
    queues.set_limits(QueueSetLimits { seats: None, queues: 0, hand_size: 0, queue_length_limit: 0 }, now);
    expect_ticket(queues.arrive(1, 0, now));
}

#[test]
fn apf_lends_idle_seats_to_busy_priority_levels() {
    let claim = |nominal: u32, lower: u32, upper: u32, demand: f64| PriorityLevelSeatDemand {
        nominal,
        lower,
        upper,
        smoothed: demand,
        demand: SeatDemandStats { average: demand, deviation: 0.0, max: demand },
    };
    // A busy level borrows the idle level's lendable seats, up to its borrowing limit.
    assert_eq!(allocate_seats(100, &[claim(50, 10, 150, 0.0), claim(50, 50, 150, 200.0)]), [10, 90]);
    assert_eq!(allocate_seats(100, &[claim(50, 10, 150, 0.0), claim(50, 50, 60, 200.0)]), [40, 60]);
    // Seats that are in use are not lent.
    assert_eq!(allocate_seats(100, &[claim(50, 10, 150, 50.0), claim(50, 10, 150, 500.0)]), [50, 50]);
    assert_eq!(allocate_seats(100, &[claim(50, 0, 150, 30.0), claim(50, 0, 150, 30.0)]), [50, 50]);
}

#[test]
fn apf_retry_after_adapts_to_rejection_rate() {
    let mut retry = RetryAfterTracker::default();
    assert_eq!((0..10).map(|_| retry.record_rejection(1)).max(), Some(1));
    assert_eq!((0..10).map(|_| retry.record_rejection(2)).max(), Some(2));
    let long: BTreeSet<u32> =
        (3..200).flat_map(|at| (0..200).map(move |_| at)).map(|at| retry.record_rejection(at)).collect();
    assert_eq!(long.last(), Some(&32));
    let after: Vec<u32> = (0..40).map(|at| retry.record_rejection(1_000 + 50 * at)).collect();
    assert_eq!(after.last(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn apf_releases_seat_on_drop() {
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {
            "type": "Queue", "queuing": {"queues": 1, "handSize": 1, "queueLengthLimit": 1}}}}});
    let schema = json!({"metadata": {"name": "small"}, "spec": {
        "matchingPrecedence": 1, "priorityLevelConfiguration": {"name": "small"}, "rules": []}});
    let plan =
        CompiledFlowConfig::new(&objects(&[(LEVELS, level), (SCHEMAS, schema)]), &PriorityLevels::new(1));
    let schema = Arc::clone(plan.schemas.iter().find(|schema| schema.name == "small").unwrap());
    let enter = || schema.level.acquire(&schema, one_seat(0));
    let first = enter().await.unwrap();
    let mut second = Box::pin(enter());
    assert!(futures::poll!(second.as_mut()).is_pending());
    assert_eq!(enter().await.unwrap_err().retry_after_secs, 1, "the queue is full");
    drop(first);
    let second = second.await.unwrap();
    let started = Instant::now();
    assert!(enter().await.is_err());
    assert_eq!(started.elapsed().as_secs(), 15, "nobody waits for ever");
    // A cancelled request leaks no seat.
    let mut third = Box::pin(enter());
    assert!(futures::poll!(third.as_mut()).is_pending());
    drop(third);
    drop(second);
    enter().await.unwrap();
}

#[test]
fn apf_classifies_node_requests_for_pacing() {
    let node = User::new("system:node:a", ["system:nodes"]);
    let other = User::new("system:node:a", ["people"]);
    let lease = |name: &str| format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
    for (method, target, expected) in [
        ("PUT", &*lease("a"), Some(NodeRequest::LeaseRenewal)),
        ("GET", &*lease("a"), Some(NodeRequest::LeaseRenewal)),
        ("PUT", &*lease("b"), None),
        ("GET", "/api/v1/pods", Some(NodeRequest::PodResync)),
        ("GET", "/api/v1/services", Some(NodeRequest::Resync)),
        ("GET", "/api/v1/pods?watch=1&sendInitialEvents=true", Some(NodeRequest::PodResync)),
        ("GET", "/api/v1/pods?watch=1&resourceVersion=7", Some(NodeRequest::Read)),
        ("PATCH", "/api/v1/nodes/a/status", None),
    ] {
        let info = info(method, target);
        let query = target.split_once('?').unwrap_or_default().1;
        let found = [&node, &other].map(|user| NodeRequest::classify(user, &info, query));
        assert_eq!(found, [expected, None], "{method} {target}");
    }
}

fn node_schema() -> Arc<CompiledFlowSchema> {
    let plan = CompiledFlowConfig::new(&objects(&[]), &PriorityLevels::new(1));
    Arc::clone(plan.schemas.iter().find(|schema| schema.name == "system-node-high").unwrap())
}

/// Occupies all seats of the priority level and queues one request, until the result is dropped.
async fn backlog(schema: &Arc<CompiledFlowSchema>) -> impl Sized {
    let mut running = Vec::new();
    let mut queued = Vec::new();
    while schema.level.backlog() == 0 {
        let mut request = Box::pin(schema.level.acquire(schema, one_seat(0)));
        match futures::poll!(request.as_mut()) {
            std::task::Poll::Ready(seat) => running.push(seat.unwrap()),
            std::task::Poll::Pending => queued.push(request),
        }
    }
    (running, queued)
}

#[tokio::test(start_paused = true)]
async fn apf_backlog_gives_each_node_one_spare_lease_seat() {
    let schema = node_schema();
    let pacer = NodeRequestPacer::new();
    let seat = |user: &str| pacer.spare_lease_seat(&schema, user);
    assert!(seat("a").is_none());
    let _backlog = backlog(&schema).await;
    let held = seat("a").unwrap();
    assert!(seat("a").is_none());
    let others: Vec<_> = (0..1000).filter_map(|node| seat(&node.to_string())).collect();
    assert_eq!(others.len(), 511);
    drop(held);
    assert!(seat("a").is_some());
}

#[tokio::test(start_paused = true)]
async fn apf_node_reads_give_way_to_many_lease_renewals() {
    let schema = node_schema();
    let pacer = NodeRequestPacer::new();
    let _backlog = backlog(&schema).await;
    let rounds_for_read = async || {
        let mut read = Box::pin(pacer.wait(NodeRequest::Read, 0, &schema.level));
        let mut rounds = 0;
        while rounds < 100 && futures::poll!(read.as_mut()).is_pending() {
            rounds += 1;
        }
        rounds
    };

    let renewals: Vec<_> = (0..64).map(|node| pacer.spare_lease_seat(&schema, &node.to_string())).collect();
    assert_eq!(rounds_for_read().await, 8);

    drop(renewals);
    assert_eq!(rounds_for_read().await, 1);
}

#[tokio::test(start_paused = true)]
async fn apf_backlog_delays_node_resyncs_fairly() {
    let schema = node_schema();
    let pacer = NodeRequestPacer::new();
    let millis_for = async |request, flow, count| {
        let started = Instant::now();
        futures::future::join_all((0..count).map(|_| pacer.wait(request, flow, &schema.level))).await;
        started.elapsed().as_millis()
    };
    assert_eq!(millis_for(NodeRequest::Resync, 0, 10).await, 0);
    let _backlog = backlog(&schema).await;
    assert_eq!(millis_for(NodeRequest::Read, 0, 10).await, 0);
    let later = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        millis_for(NodeRequest::Resync, 1, 1).await
    };
    let (greedy, modest) = tokio::join!(millis_for(NodeRequest::Resync, 0, 20), later);
    assert!((800..2000).contains(&greedy) && modest < 200, "{greedy} {modest}");
}

#[tokio::test(start_paused = true)]
async fn apf_node_resyncs_pass_although_each_head_times_out_soon() {
    let schema = node_schema();
    let pacer = NodeRequestPacer::new();
    let _backlog = backlog(&schema).await;
    let mut passed = 0;
    for flow in 0..100 {
        let waiting = pacer.wait(NodeRequest::Resync, flow, &schema.level);
        passed += usize::from(tokio::time::timeout(Duration::from_millis(10), waiting).await.is_ok());
    }
    assert!((15..=30).contains(&passed), "{passed}");
}

#[tokio::test(start_paused = true)]
async fn apf_backlog_rejects_lists_of_nodes_but_lets_their_watches_wait() {
    let schema = node_schema();
    let pacer = NodeRequestPacer::new();
    let _backlog = backlog(&schema).await;
    let rejected = async |target| {
        let max_wait = max_pacing_wait(&info("GET", target), Duration::from_secs(15));
        let wait =
            |flow| tokio::time::timeout(max_wait, pacer.wait(NodeRequest::Resync, flow, &schema.level));
        futures::future::join_all((0..1000).map(wait)).await.iter().filter(|waited| waited.is_err()).count()
    };
    assert!(rejected("/api/v1/services").await > 500);
    assert_eq!(rejected("/api/v1/services?watch=1&sendInitialEvents=true").await, 0);
}

#[tokio::test(start_paused = true)]
async fn apf_does_not_delay_pod_lists_of_exempt_nodes() {
    let plan = CompiledFlowConfig::new(&objects(&[]), &PriorityLevels::new(600));
    let schema = plan.schemas.iter().find(|schema| schema.name == "exempt").unwrap();
    let _seat = schema.level.acquire(schema, one_seat(0)).await.unwrap();
    let pacer = NodeRequestPacer::new();
    let started = Instant::now();
    for flow in 0..3 {
        pacer.wait(NodeRequest::PodResync, flow, &schema.level).await;
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}

/// 300 nodes return at once, and each patches 30 pods after its list, on a server that completes 500 per second.
#[tokio::test(start_paused = true)]
async fn apf_admits_returning_nodes_at_the_pace_of_their_writes() {
    let plan = CompiledFlowConfig::new(&objects(&[]), &PriorityLevels::new(600));
    let schema = plan.schemas.iter().find(|schema| schema.name == "system-nodes").unwrap();
    let pacer = NodeRequestPacer::new();
    let cpu = tokio::sync::Mutex::new(());
    let started = Instant::now();
    let write = async |flow| {
        let sent = Instant::now();
        let _seat = schema.level.acquire(schema, one_seat(flow)).await.unwrap();
        let _cpu = cpu.lock().await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        sent.elapsed()
    };
    let node = async |flow| {
        pacer.wait(NodeRequest::PodResync, flow, &schema.level).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        futures::future::join_all((0..30).map(|_| write(flow))).await
    };
    let slowest = futures::future::join_all((0..300).map(node)).await.into_iter().flatten().max().unwrap();
    assert!(slowest < Duration::from_secs(1), "{slowest:?}");
    assert!(started.elapsed() < Duration::from_secs(20), "the server idled: {:?}", started.elapsed());
}
