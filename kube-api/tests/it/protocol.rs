//! Corners of the protocol that are the same for all kinds.

use std::time::Duration;

use futures::future::join_all;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::raw::{Admin, admin};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MAP: &str = "/api/v1/namespaces/default/configmaps/a";

async fn with_map() -> Admin {
    let admin = admin().await;
    admin
        .post(MAPS, json!({"metadata": {"name": "a", "finalizers": ["a/a", "a/b"]}, "data": {"a": "1"}}))
        .await
        .ok();
    admin
}

#[tokio::test(start_paused = true)]
async fn requests_get_the_codes_and_words_of_a_stock_server() {
    let admin = with_map().await;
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
    for (request, body, code, words) in table {
        let (method, target) = request.split_once(' ').unwrap();
        let answer = admin
            .call(method.parse().unwrap(), &target.replace('~', MAPS), "application/json", body.to_owned())
            .await;
        let text = String::from_utf8_lossy(&answer.bytes);
        assert!(answer.code == code && text.contains(words), "{request}: {} {text}", answer.code);
    }
}

#[tokio::test]
async fn json_patches_may_be_as_loose_as_upstream_takes_them() {
    let patch = json!([{"op": "replace", "path": "/data/b", "value": "2"}, {"op": "remove", "path": "/metadata/finalizers/-1"}]);
    let map = with_map().await.patch(MAP, "json-patch", patch).await.ok();
    assert_eq!((&map["data"]["b"], &map["metadata"]["finalizers"]), (&json!("2"), &json!(["a/a"])));
}

#[tokio::test]
async fn many_may_patch_one_object_at_once() {
    let admin = with_map().await;
    let patches = (0..40).map(|n| admin.patch(MAP, "merge-patch", json!({"data": {format!("k{n}"): ""}})));
    assert!(join_all(patches).await.iter().all(|answer| answer.code == 200));
    assert_eq!(admin.get(MAP).await.ok()["data"].as_object().unwrap().len(), 41);
}

#[tokio::test]
async fn the_pods_of_a_job_stay_unless_a_policy_is_named() {
    let (admin, jobs) = (admin().await, "/apis/batch/v1/namespaces/default/jobs");
    let pod = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    for (query, finalizers) in [("propagationPolicy=Background", Value::Null), ("", json!(["orphan"]))] {
        admin.post(jobs, json!({"metadata": {"name": "a"}, "spec": {"template": pod}})).await.ok();
        let deleted = admin.delete(&format!("{jobs}/a?{query}")).await;
        assert_eq!(deleted.ok()["metadata"]["finalizers"], finalizers);
        assert_eq!(deleted.headers.contains_key("warning"), query.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_watchers_gets_every_change_in_few_sendings() {
    let admin = with_map().await;
    let request = || http::Request::get(format!("{MAPS}?watch=1")).body("".into()).unwrap();
    let watches = join_all((0..500).map(|_| admin.send(request()))).await;
    let read = watches.into_iter().map(async |mut watch| {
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
    let (sendings, ()) = tokio::join!(join_all(read), write);
    assert!(sendings.iter().all(|count| *count < 10), "{sendings:?}");
}
