//! API edge cases that apply to all kinds.

use std::time::Duration;

use futures::future::join_all;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::raw::{AdminFixture, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MAP: &str = "/api/v1/namespaces/default/configmaps/a";

async fn server_with_config_map() -> AdminFixture {
    let admin = admin().await;
    admin
        .post(MAPS, json!({"metadata": {"name": "a", "finalizers": ["a/a", "a/b"]}, "data": {"a": "1"}}))
        .await
        .ok();
    admin
}

#[tokio::test(start_paused = true)]
async fn status_codes_and_messages_match_upstream() {
    let admin = server_with_config_map().await;
    #[rustfmt::skip]
    let table = [
        ("DELETE /api/v1/configmaps", "", 405, "does not allow this method"),
        ("GET /apis/apps/v9", "", 404, "could not find the requested resource"),
        ("GET /", "", 200, "/apis/apps/v1"),
        ("GET /metrics/slis", "", 200, r#"kubernetes_healthcheck{name="etcd",type="readyz"} 1"#),
        ("GET ~?limit=-1", "", 200, "a/b"),
        ("GET ~?timeout=x", "", 400, "invalid timeout"),
        ("GET ~?resourceVersionMatch=Exact", "", 422, "unless resourceVersion is provided"),
        ("GET ~?watch=1&sendInitialEvents=true", "", 422, "ListOptions"),
        ("GET ~/a?resourceVersion=99999", "", 504, "Timeout: Too large resource version"),
        ("GET ~/a?resourceVersion=99999&timeout=1s", "", 504, "allotted timeout"),
        ("PUT ~/a?dryRun=x", "{}", 422, "UpdateOptions"),
        ("DELETE ~/a?propagationPolicy=x", "", 422, "DeleteOptions"),
        ("DELETE ~/a", r#"{"preconditions": {"uid": "u"}}"#, 409, "deleted and then recreated"),
        ("DELETE ~/a?orphanDependents=false", "", 202, "deletionTimestamp"),
        ("POST ~", r#"{"metadata": {"name": "a"}}"#, 409, "object is being deleted: "),
    ];
    for (request, body, code, expected) in table {
        let (method, target) = request.split_once(' ').unwrap();
        let response = admin
            .call(method.parse().unwrap(), &target.replace('~', MAPS), "application/json", body.to_owned())
            .await;
        let text = String::from_utf8_lossy(&response.bytes);
        assert!(response.code == code && text.contains(expected), "{request}: {} {text}", response.code);
    }
}

#[tokio::test]
async fn json_patch_accepts_upstream_extensions() {
    let patch = json!([{"op": "replace", "path": "/data/b", "value": "2"}, {"op": "remove", "path": "/metadata/finalizers/-1"}]);
    let map = server_with_config_map().await.patch(MAP, "json-patch", patch).await.ok();
    assert_eq!((&map["data"]["b"], &map["metadata"]["finalizers"]), (&json!("2"), &json!(["a/a"])));
}

#[tokio::test]
async fn concurrent_patches_to_one_object_all_succeed() {
    let admin = server_with_config_map().await;
    let patches = (0..40).map(|n| admin.patch(MAP, "merge-patch", json!({"data": {format!("k{n}"): ""}})));
    assert!(join_all(patches).await.iter().all(|response| response.code == 200));
    assert_eq!(admin.get(MAP).await.ok()["data"].as_object().unwrap().len(), 41);
}

#[tokio::test]
async fn job_deletion_orphans_pods_by_default() {
    let admin = admin().await;
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let pod = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    for (query, finalizers) in [("propagationPolicy=Background", Value::Null), ("", json!(["orphan"]))] {
        admin.post(jobs, json!({"metadata": {"name": "a"}, "spec": {"template": pod}})).await.ok();
        let deleted = admin.delete(&format!("{jobs}/a?{query}")).await;
        assert_eq!(deleted.ok()["metadata"]["finalizers"], finalizers);
        assert_eq!(deleted.headers.contains_key("warning"), query.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn watch_events_are_batched_for_many_watchers() {
    let admin = server_with_config_map().await;
    let request = || http::Request::get(format!("{MAPS}?watch=1")).body("".into()).unwrap();
    let watches = join_all((0..500).map(|_| admin.send(request()))).await;
    let read = watches.into_iter().map(|mut watch| async move {
        let mut times = std::collections::BTreeSet::new();
        for n in 1..=30 {
            let event = watch.frame().await.unwrap().unwrap().into_data().unwrap();
            assert!(String::from_utf8_lossy(&event).contains(&format!(r#""a":"{n}""#)));
            times.insert(tokio::time::Instant::now());
        }
        times.len()
    });
    let write = async {
        for n in 2..=30 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            admin.patch(MAP, "merge-patch", json!({"data": {"a": n.to_string()}})).await.ok();
        }
    };
    let (batches, ()) = tokio::join!(join_all(read), write);
    assert!(batches.iter().all(|count| *count < 10), "{batches:?}");
}
