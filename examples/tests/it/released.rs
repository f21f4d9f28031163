//! Tests that a store written by version 0.1.0 opens without data loss. `released/` holds the store of a
//! killed `cluster --runtime fake` of that version, and the API responses recorded just before the kill,
//! keyed by path.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use flate2::read::GzDecoder;
use http::{Method, Request};
use k8s_openapi::api::apps::v1::Deployment;
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_ctrl::ControllerManager;
use kube_store::EmbeddedStore;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::server::TIMEOUT;

const WEB: &str = "/apis/apps/v1/namespaces/shop/deployments/web";

fn gunzip(compressed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(compressed).read_to_end(&mut bytes).unwrap();
    bytes
}

fn recorded_responses() -> BTreeMap<String, Value> {
    serde_json::from_slice(&gunzip(include_bytes!("released/answers.json.gz"))).unwrap()
}

async fn open_released_store(dir: &Path) -> Client {
    std::fs::write(dir.join("00000001.log"), gunzip(include_bytes!("released/00000001.log.gz"))).unwrap();
    let store = EmbeddedStore::open(dir, kube_store::Config::default()).await.unwrap();
    let server = ApiServer::builder(Arc::new(store)).build().await.unwrap();
    Client::new(server.as_user(User::admin()), "shop")
}

async fn get(client: &Client, path: &str) -> Value {
    client.request(Request::get(path).body(Vec::new()).unwrap()).await.expect(path)
}

async fn patch(client: &Client, path: &str, change: Value) -> Value {
    let request = Request::builder().method(Method::PATCH).uri(path);
    let request = request.header("content-type", "application/merge-patch+json");
    client.request(request.body(change.to_string().into_bytes()).unwrap()).await.expect(path)
}

/// Asserts that `actual` contains every field of `recorded`. New defaults may appear, and empty strings may
/// be omitted.
fn assert_subset(recorded: &Value, actual: &Value, path: &str) {
    match recorded {
        Value::Object(fields) => {
            for (name, recorded) in fields {
                assert_subset(recorded, &actual[name], &format!("{path} {name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(items.len(), actual.as_array().map_or(0, Vec::len), "{path}");
            items
                .iter()
                .enumerate()
                .for_each(|(index, recorded)| assert_subset(recorded, &actual[index], path));
        }
        Value::String(text) if text.is_empty() && actual.is_null() => {}
        _ => assert_eq!(recorded, actual, "{path}"),
    }
}

#[tokio::test]
async fn objects_stored_by_previous_release_are_intact_and_patchable() {
    let dir = tempfile::tempdir().unwrap();
    let client = open_released_store(dir.path()).await;
    let responses = recorded_responses();
    assert!(responses.contains_key(WEB));
    for (path, recorded) in &responses {
        assert_subset(recorded, &get(&client, path).await, path);
    }
    for path in responses.keys() {
        let changed = patch(&client, path, json!({"metadata": {"labels": {"seen": "yes"}}})).await;
        assert_eq!(changed["metadata"]["labels"]["seen"], "yes", "{path}");
    }
}

#[tokio::test]
async fn deployment_from_previous_release_scales_without_new_rollout() {
    let dir = tempfile::tempdir().unwrap();
    let client = open_released_store(dir.path()).await;
    let shutdown = CancellationToken::new();
    tokio::spawn(ControllerManager::new(client.clone(), kube_ctrl::Config::default()).run(shutdown.clone()));
    patch(&client, WEB, json!({"spec": {"replicas": 4}})).await;
    let is_scaled =
        |web: Option<&Deployment>| web.and_then(|web| web.status.as_ref()?.updated_replicas) == Some(4);
    let scaled = await_condition(Api::default_namespaced(client.clone()), "web", is_scaled);
    tokio::time::timeout(TIMEOUT, scaled).await.unwrap().unwrap();
    let sets = get(&client, "/apis/apps/v1/namespaces/shop/replicasets").await;
    let actual: Vec<_> =
        sets["items"].as_array().unwrap().iter().map(|set| &set["metadata"]["uid"]).collect();
    let responses = recorded_responses();
    let recorded = responses.iter().filter(|(path, _)| path.contains("/shop/replicasets/"));
    assert_eq!(actual, recorded.map(|(_, set)| &set["metadata"]["uid"]).collect::<Vec<_>>());
    shutdown.cancel();
}
