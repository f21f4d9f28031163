//! Mistakes of an API client.

use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};

use super::{CONFIG_MAPS, Evidence, Mistake, config_map, random_text};
use crate::tenant::action::Action;
use crate::tenant::client::{Call, JSON, JSON_PATCH, MERGE_PATCH};

const SECRETS: &str = "/api/v1/namespaces/tenant/secrets";
const EVENTS: &str = "/api/v1/namespaces/tenant/events";
const FULL_STORE: Evidence = Evidence::Status("tenant");

pub(super) const MISTAKES: &[Mistake] = &[
    Mistake { name: "rewrite-large", actions: rewrite_large, evidence: Evidence::Accepted },
    Mistake { name: "many-large", actions: many_large, evidence: FULL_STORE },
    Mistake { name: "many-small", actions: many_small, evidence: FULL_STORE },
    Mistake { name: "many-keys", actions: many_keys, evidence: FULL_STORE },
    Mistake { name: "many-events", actions: many_events, evidence: Evidence::Accepted },
    Mistake { name: "list-storm", actions: list_storm, evidence: Evidence::Accepted },
    Mistake { name: "unread-lists", actions: unread_lists, evidence: Evidence::Accepted },
    Mistake { name: "unread-watches", actions: unread_watches, evidence: Evidence::Accepted },
    Mistake { name: "large-bodies", actions: large_bodies, evidence: Evidence::Refused("Failure") },
    Mistake { name: "patch-copies", actions: patch_copies, evidence: Evidence::Refused("too large") },
    Mistake { name: "field-managers", actions: field_managers, evidence: Evidence::Accepted },
    Mistake { name: "unknown-paths", actions: unknown_paths, evidence: Evidence::Refused("Forbidden") },
    Mistake {
        name: "hanging-webhook",
        actions: hanging_webhook,
        evidence: Evidence::Refused("hook.example.com"),
    },
];

fn get(path: String, media_type: &'static str) -> Call {
    Call { method: Method::GET, path, media_type, body: String::new() }
}

fn post(path: &str, object: &Value) -> Call {
    Call { method: Method::POST, path: path.into(), media_type: JSON, body: object.to_string() }
}

fn patch(name: &str, media_type: &'static str, body: &Value) -> Call {
    Call { method: Method::PATCH, path: format!("{CONFIG_MAPS}/{name}"), media_type, body: body.to_string() }
}

fn count_up(name: &str) -> Call {
    patch(name, MERGE_PATCH, &json!({"data": {"counter": "{n}"}}))
}

fn rewrite_large(rng: &mut Rng) -> Vec<Action> {
    let bytes = rng.usize(500_000..1_000_000);
    let create = Action::create(CONFIG_MAPS, &config_map(rng, "rewritten", bytes));
    vec![create, Action::repeat(count_up("rewritten"), rng.usize(1..8))]
}

fn many_large(rng: &mut Rng) -> Vec<Action> {
    let bytes = rng.usize(100_000..700_000);
    let secret = json!({"metadata": {"name": "large-{n}"}, "stringData": {"a": random_text(rng, bytes)}});
    vec![Action::repeat(post(SECRETS, &secret), rng.usize(1..16))]
}

fn many_small(rng: &mut Rng) -> Vec<Action> {
    let bytes = rng.usize(0..2000);
    vec![Action::repeat(post(CONFIG_MAPS, &config_map(rng, "small-{n}", bytes)), 16)]
}

/// Many short strings take far more memory once they are decoded.
fn many_keys(rng: &mut Rng) -> Vec<Action> {
    let labels = Value::from_iter((0..rng.usize(2000..20_000)).map(|key| (format!("k{key}"), "")));
    vec![Action::repeat(post(CONFIG_MAPS, &json!({"metadata": {"name": "keys-{n}", "labels": labels}})), 4)]
}

fn many_events(rng: &mut Rng) -> Vec<Action> {
    let event = json!({"metadata": {"name": "event-{n}"}, "reason": "Reason{n}", "type": "Warning",
        "message": random_text(rng, 1000), "involvedObject": {"kind": "Pod", "namespace": "tenant", "name": "p{n}"}});
    vec![Action::repeat(post(EVENTS, &event), 16)]
}

fn list_storm(rng: &mut Rng) -> Vec<Action> {
    let media_types = [JSON, "application/vnd.kubernetes.protobuf", "application/yaml"];
    let list = get(CONFIG_MAPS.into(), rng.choice(media_types).unwrap());
    let create = Action::create_many(CONFIG_MAPS, &config_map(rng, "listed-{n}", 900_000), 20);
    vec![create, Action::repeat(list, rng.usize(20..100))]
}

fn unread_lists(rng: &mut Rng) -> Vec<Action> {
    let list = get(CONFIG_MAPS.into(), rng.choice([JSON, "application/vnd.kubernetes.protobuf"]).unwrap());
    let create = Action::create_many(CONFIG_MAPS, &config_map(rng, "unread-{n}", 900_000), 20);
    vec![create, Action::Open { call: list, count: rng.usize(50..300) }]
}

fn unread_watches(rng: &mut Rng) -> Vec<Action> {
    let watch = get(format!("{CONFIG_MAPS}?watch=1&fieldSelector=metadata.name%3Dwatched"), JSON);
    vec![
        Action::create(CONFIG_MAPS, &config_map(rng, "watched", 200_000)),
        Action::Open { call: watch, count: rng.usize(500..2000) },
        Action::repeat(count_up("watched"), 1),
    ]
}

/// Each body is refused, but only after it has been decoded.
fn large_bodies(rng: &mut Rng) -> Vec<Action> {
    let items = vec![json!({"a": 1}); rng.usize(100_000..350_000)];
    let body = json!({"metadata": {"name": "Not A Name"}, "unknown": items});
    vec![Action::repeat(post(CONFIG_MAPS, &body), rng.usize(10..60))]
}

/// Each operation doubles the object.
fn patch_copies(rng: &mut Rng) -> Vec<Action> {
    let copies = Value::from_iter(
        (0..40).map(|n| json!({"op": "copy", "from": "/data", "path": format!("/data/{n}")})),
    );
    let create = Action::create(CONFIG_MAPS, &config_map(rng, "copied", 10));
    vec![create, Action::repeat(patch("copied", JSON_PATCH, &copies), rng.usize(1..30))]
}

fn field_managers(rng: &mut Rng) -> Vec<Action> {
    let call = patch("managed?fieldManager=manager-{n}", MERGE_PATCH, &json!({"data": {"key-{n}": ""}}));
    vec![Action::create(CONFIG_MAPS, &config_map(rng, "managed", 10)), Action::repeat(call, 2)]
}

/// Every name could become a metric's label or a cache's key.
fn unknown_paths(_: &mut Rng) -> Vec<Action> {
    vec![Action::repeat(
        get("/apis/group{n}.test/v{n}/namespaces/tenant/things{n}/a/part{n}".into(), JSON),
        64,
    )]
}

fn hanging_webhook(rng: &mut Rng) -> Vec<Action> {
    let bytes = rng.usize(140_000..900_000);
    let mut object = config_map(rng, "hooked-{n}", bytes);
    object["metadata"]["labels"] = json!({"hook": ""});
    vec![Action::repeat(post(CONFIG_MAPS, &object), rng.usize(5..100))]
}
