use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube_api_storage::request::RequestInfo;
use kube_api_storage::user::User;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::borrow::{Claim, share};
use super::defaults::defaults;
use super::demand::Seen;
use super::due::{Change, due, with_condition};
use super::level::Levels;
use super::plan::Plan;
use super::queues::{Limits, Queues, Ticket, Verdict};
use super::retry::Retry;
use super::*;
use crate::catalog::view::Objects;

/// The objects that every cluster has, and these.
fn objects(more: &[(KindName, Value)]) -> Objects {
    let mut objects = Objects::new(KINDS);
    let defaults = defaults().into_iter().map(|made| (made.kind, made.object));
    defaults.chain(more.iter().cloned()).for_each(|(kind, object)| objects.add(kind, object));
    objects
}

fn info(method: &str, target: &str) -> RequestInfo {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    RequestInfo::parse(&Method::from_bytes(method.as_bytes()).unwrap(), path, query).unwrap()
}

#[tokio::test]
async fn requests_belong_to_the_first_schema_that_wants_them() {
    let own = json!({"metadata": {"name": "own"}, "spec": {
    "matchingPrecedence": 9000, "priorityLevelConfiguration": {"name": "system"}, "rules": [{
        "subjects": [{"kind": "User", "user": {"name": "ann"}}],
        "resourceRules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["a"]}],
    }]}});
    let lost = json!({"metadata": {"name": "lost"}, "spec": {
        "matchingPrecedence": 2, "priorityLevelConfiguration": {"name": "gone"}, "rules": []}});
    let plan = Plan::new(&objects(&[(SCHEMAS, own), (SCHEMAS, lost)]), &Levels::new(600));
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
        let found = plan.schema(user, &info(method, target)).unwrap();
        assert_eq!(found.name, schema, "{} {method} {target}", user.name);
    }
    let places = |name: &str| plan.schemas.iter().find(|schema| schema.name == name).unwrap().level.share();
    let system = places("system-nodes");
    assert_eq!(
        (system.nominal, system.lower, places("exempt").nominal),
        (74, 50, 0),
        "as a stock server has them"
    );
}

#[tokio::test]
async fn nobody_does_without_the_mandatory_objects() {
    let plan = Plan::new(&Objects::new(KINDS), &Levels::new(600));
    let names: Vec<&str> = plan.schemas.iter().map(|schema| schema.name.as_str()).collect();
    assert_eq!(names, ["exempt", "catch-all"]);
    assert_eq!(plan.due.iter().filter(|due| matches!(due.change, Change::Create(_))).count(), 19);
}

#[test]
fn stored_objects_are_kept_as_they_should_be() {
    let changed = |name: &str, kind: KindName, change: &dyn Fn(&mut Value)| {
        let mut all = Objects::new(KINDS);
        for made in defaults() {
            let mut object = made.object;
            if made.kind == SCHEMAS {
                let condition =
                    due(&objects(&[])).into_iter().find(|due| due.kind == SCHEMAS && due.name == made.name);
                let Some(Change::Condition(condition)) = condition.map(|due| due.change) else {
                    panic!("{}", made.name)
                };
                object = with_condition(object, &condition, "2026-01-01T00:00:00Z");
            }
            if (made.name, made.kind) == (name, kind) {
                change(&mut object);
            }
            all.add(made.kind, object);
        }
        due(&all)
    };
    let no_change = |_: &mut Value| ();
    assert_eq!(changed("", LEVELS, &no_change), []);
    // What is mandatory is put back, and so is what nobody claims for themselves.
    let precedence = |object: &mut Value| object["spec"]["matchingPrecedence"] = 7.into();
    for name in ["catch-all", "service-accounts"] {
        assert_eq!(changed(name, SCHEMAS, &precedence).len(), 1, "{name}");
    }
    let mine = |object: &mut Value| {
        precedence(object);
        object["metadata"]["annotations"] = json!({"apf.kubernetes.io/autoupdate-spec": "false"});
    };
    assert_eq!(changed("service-accounts", SCHEMAS, &mine), []);
    let lends = |object: &mut Value| object["spec"]["exempt"]["lendablePercent"] = 50.into();
    assert_eq!(changed("exempt", LEVELS, &lends), [], "how much it has is for administrators to say");
    let dangles = |object: &mut Value| object["spec"]["priorityLevelConfiguration"]["name"] = "x".into();
    let due = changed("global-default", SCHEMAS, &dangles);
    assert!(
        due.iter().any(|due| matches!(&due.change, Change::Condition(is) if is["status"] == "True")),
        "{due:?}"
    );
}

/// Two queues, of which everybody uses one, and so many places.
fn queues(seats: u32, length: usize) -> Queues<&'static str> {
    Queues::new(Limits { seats: Some(seats), queues: 2, hand: 1, length }, Instant::now())
}

fn serve(verdict: Verdict) -> Ticket {
    let Verdict::Serve(ticket) = verdict else { panic!("{verdict:?}") };
    ticket
}

#[tokio::test(start_paused = true)]
async fn who_asks_for_much_keeps_nobody_out() {
    let mut queues = queues(1, 10);
    let mut running = serve(queues.arrive(1, 0, Instant::now()));
    // Flow 0 asks for all it can, and flow 1 comes later.
    for (flow, name) in [(0, "many"), (0, "many"), (0, "many"), (1, "one"), (1, "one")] {
        let Verdict::Wait(queue) = queues.arrive(1, flow, Instant::now()) else { panic!("{name}") };
        queues.wait(queue, 1, name);
    }
    let mut order = Vec::new();
    loop {
        tokio::time::advance(Duration::from_secs(1)).await;
        queues.finish(running, Instant::now());
        let Some((name, ticket)) = queues.next() else { break };
        order.push(name);
        running = ticket;
    }
    assert_eq!(order, ["one", "many", "one", "many", "many"]);
    assert_eq!((queues.running, queues.seats, queues.waiting), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn queues_have_an_end() {
    let now = Instant::now();
    let mut queues = queues(2, 1);
    let wide = serve(queues.arrive(5, 0, now));
    assert_eq!(queues.arrive(1, 0, now), Verdict::Wait(0), "who wants more than there is has it all");
    let first = queues.wait(0, 1, "first");
    assert_eq!(queues.arrive(1, 0, now), Verdict::Refuse("queue-full"));
    assert_eq!(queues.arrive(1, 1, now), Verdict::Wait(1), "others have a queue of their own");
    queues.wait(1, 5, "wide");
    assert_eq!((queues.leave(0, first, now), queues.leave(0, first, now)), (Some("first"), None));
    queues.finish(wide, now);
    assert_eq!(queues.next().map(|(name, _)| name), Some("wide"));
    assert!(queues.next().is_none());
    queues.limit(Limits { seats: Some(1), queues: 0, hand: 0, length: 0 }, now);
    assert_eq!(queues.arrive(1, 0, now), Verdict::Refuse("concurrency-limit"));
    queues.limit(Limits { seats: None, queues: 0, hand: 0, length: 0 }, now);
    serve(queues.arrive(1, 0, now));
}

#[test]
fn places_go_where_they_are_needed() {
    let claim = |nominal: u32, lower: u32, upper: u32, demand: f64| Claim {
        nominal,
        lower,
        upper,
        smoothed: demand,
        seen: Seen { average: demand, deviation: 0.0, highest: demand },
    };
    // A level with much to do borrows what the idle one lends, up to its limit.
    assert_eq!(share(100, &[claim(50, 10, 150, 0.0), claim(50, 50, 150, 200.0)]), [10, 90]);
    assert_eq!(share(100, &[claim(50, 10, 150, 0.0), claim(50, 50, 60, 200.0)]), [40, 60]);
    // Nobody lends what they use.
    assert_eq!(share(100, &[claim(50, 10, 150, 50.0), claim(50, 10, 150, 500.0)]), [50, 50]);
    assert_eq!(share(100, &[claim(50, 0, 150, 30.0), claim(50, 0, 150, 30.0)]), [50, 50]);
}

#[test]
fn those_who_are_refused_stay_away_longer_and_longer() {
    let mut retry = Retry::default();
    assert_eq!((0..10).map(|_| retry.refuse(1)).max(), Some(1));
    assert_eq!((0..10).map(|_| retry.refuse(2)).max(), Some(2));
    let long: BTreeSet<u32> =
        (3..200).flat_map(|at| (0..200).map(move |_| at)).map(|at| retry.refuse(at)).collect();
    assert_eq!(long.last(), Some(&32));
    let after: Vec<u32> = (0..40).map(|at| retry.refuse(1_000 + 50 * at)).collect();
    assert_eq!(after.last(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn a_place_is_free_again_when_it_is_dropped() {
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {
            "type": "Queue", "queuing": {"queues": 1, "handSize": 1, "queueLengthLimit": 1}}}}});
    let schema = json!({"metadata": {"name": "small"}, "spec": {
        "matchingPrecedence": 1, "priorityLevelConfiguration": {"name": "small"}, "rules": []}});
    let plan = Plan::new(&objects(&[(LEVELS, level), (SCHEMAS, schema)]), &Levels::new(1));
    let schema = Arc::clone(plan.schemas.iter().find(|schema| schema.name == "small").unwrap());
    let enter = || schema.level.enter(&schema, (1, 0), true, Duration::from_secs(15));
    let first = enter().await.unwrap();
    let mut second = Box::pin(enter());
    assert!(futures::poll!(second.as_mut()).is_pending());
    assert_eq!(enter().await.unwrap_err(), 1, "the queue is full");
    drop(first);
    let second = second.await.unwrap();
    let started = Instant::now();
    assert!(enter().await.is_err());
    assert_eq!(started.elapsed().as_secs(), 15, "nobody waits for ever");
    // Who leaves takes no place with them.
    let mut third = Box::pin(enter());
    assert!(futures::poll!(third.as_mut()).is_pending());
    drop(third);
    drop(second);
    enter().await.unwrap();
}
