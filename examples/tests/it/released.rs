//! What version 0.1.0 has stored opens whole. `released/` has the store of its `cluster --runtime fake`, which was killed, and what
//! that cluster answered just before, by path.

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

use crate::server::PATIENCE;

const WEB: &str = "/apis/apps/v1/namespaces/shop/deployments/web";

fn unpack(packed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut bytes).unwrap();
    bytes
}

fn answers() -> BTreeMap<String, Value> {
    serde_json::from_slice(&unpack(include_bytes!("released/answers.json.gz"))).unwrap()
}

async fn open(dir: &Path) -> Client {
    std::fs::write(dir.join("00000001.log"), unpack(include_bytes!("released/00000001.log.gz"))).unwrap();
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

/// Everything that was there is there; defaults may have come, and empty texts be left out.
fn assert_within(then: &Value, now: &Value, path: &str) {
    match then {
        Value::Object(fields) => {
            fields.iter().for_each(|(name, then)| assert_within(then, &now[name], &format!("{path} {name}")));
        }
        Value::Array(items) => {
            assert_eq!(items.len(), now.as_array().map_or(0, Vec::len), "{path}");
            items.iter().enumerate().for_each(|(at, then)| assert_within(then, &now[at], path));
        }
        Value::String(text) if text.is_empty() && now.is_null() => {}
        _ => assert_eq!(then, now, "{path}"),
    }
}

#[tokio::test]
async fn every_object_is_as_it_was_and_can_be_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (client, answers) = (open(dir.path()).await, answers());
    assert!(answers.contains_key(WEB));
    for (path, then) in &answers {
        assert_within(then, &get(&client, path).await, path);
    }
    for path in answers.keys() {
        let changed = patch(&client, path, json!({"metadata": {"labels": {"seen": "yes"}}})).await;
        assert_eq!(changed["metadata"]["labels"]["seen"], "yes", "{path}");
    }
}

#[tokio::test]
async fn a_deployment_grows_without_being_rolled_out_anew() {
    let dir = tempfile::tempdir().unwrap();
    let (client, shutdown) = (open(dir.path()).await, CancellationToken::new());
    tokio::spawn(ControllerManager::new(client.clone(), kube_ctrl::Config::default()).run(shutdown.clone()));
    patch(&client, WEB, json!({"spec": {"replicas": 4}})).await;
    let has_grown =
        |web: Option<&Deployment>| web.and_then(|web| web.status.as_ref()?.updated_replicas) == Some(4);
    let grown = await_condition(Api::default_namespaced(client.clone()), "web", has_grown);
    tokio::time::timeout(PATIENCE, grown).await.unwrap().unwrap();
    let sets = get(&client, "/apis/apps/v1/namespaces/shop/replicasets").await;
    let now: Vec<_> = sets["items"].as_array().unwrap().iter().map(|set| &set["metadata"]["uid"]).collect();
    let answers = answers();
    let then = answers.iter().filter(|(path, _)| path.contains("/shop/replicasets/"));
    assert_eq!(now, then.map(|(_, set)| &set["metadata"]["uid"]).collect::<Vec<_>>());
    shutdown.cancel();
}
