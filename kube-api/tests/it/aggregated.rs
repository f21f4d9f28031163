//! APIs that others answer for.

use std::sync::Arc;
use std::time::Duration;

use kube_api::kinds::{Kinds, Scope};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::catalog::{NOTES, note, notes};
use crate::custom::{DEFINITIONS, definition};
use crate::raw::{Admin, admin};
use crate::watch::Lines;

pub(crate) const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// Waits until an APIService is there and in this condition.
pub(crate) async fn until(admin: &Admin, name: &str, reason: &str) -> Value {
    let deadline = Deadline::start();
    loop {
        let found = admin.get(&format!("{SERVICES}/{name}")).await;
        if found.code == 200 && found.json()["status"]["conditions"][0]["reason"] == reason {
            return found.json();
        }
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

/// The groups of `/apis`, and what aggregated discovery says of the last one.
pub(crate) async fn groups(admin: &Admin) -> (Vec<String>, Value) {
    let listed = admin.get("/apis").await.ok();
    let names = listed["groups"].as_array().unwrap().iter();
    let names = names.map(|group| group["name"].as_str().unwrap().to_owned()).collect();
    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let request = http::Request::get("/apis").header("accept", accept);
    let answer = admin.send(request.body(http_body_util::Full::default()).unwrap()).await;
    let found = crate::raw::collect(answer).await.ok();
    (names, found["items"].as_array().unwrap().last().unwrap().clone())
}

#[tokio::test]
async fn another_server_in_this_process_answers_for_its_group() {
    let admin = admin().await;
    let kinds = Arc::new(Kinds::new([Arc::new(notes(Scope::Namespaced))]));
    let other = ApiServer::builder(Arc::new(MemoryStore::new())).kinds(kinds).build().await.unwrap();
    assert_eq!(admin.get(NOTES).await.code, 404);
    admin.server.add_aggregated("example.com", "v1", other.clone()).await;
    let (names, last) = groups(&admin).await;
    assert_eq!(names.last().unwrap(), "example.com");
    assert_eq!(last["versions"][0]["resources"][0]["resource"], "notes");
    assert_eq!(admin.get("/apis/example.com").await.ok()["preferredVersion"]["version"], "v1");
    assert_eq!(admin.get("/apis/example.com/v1").await.ok()["resources"][0]["name"], "notes");
    let mut lines = Lines::of(&admin, NOTES, "").await;
    admin.post(NOTES, note("a")).await.ok();
    assert_eq!(lines.event().await, ("ADDED".to_owned(), "a".to_owned()));
    let there = Admin { service: other.as_user(User::admin()), server: other };
    assert_eq!(there.get(&format!("{NOTES}/a")).await.ok()["data"], json!({"a": "b"}));
    let service = until(&admin, "v1.example.com", "Local").await;
    assert_eq!(service["spec"]["groupPriorityMinimum"], 100);
    // Both servers ask whether somebody may.
    let ann = Admin { service: admin.server.as_user(User::new("ann", ["people"])), server: admin.server };
    assert_eq!(ann.get(NOTES).await.code, 403);
}

#[tokio::test]
async fn every_version_of_a_group_has_an_api_service() {
    let admin = admin().await;
    let apps = until(&admin, "v1.apps", "Local").await;
    assert_eq!(apps["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "onstart"}));
    assert_eq!(
        apps["spec"],
        json!({"group": "apps", "version": "v1", "groupPriorityMinimum": 17_800, "versionPriority": 15})
    );
    let core = until(&admin, "v1.", "Local").await;
    assert_eq!(core["spec"].get("group"), None);
    admin.post(DEFINITIONS, definition()).await.ok();
    let defined = until(&admin, "v1.example.com", "Local").await;
    let always = json!({"kube-aggregator.kubernetes.io/automanaged": "true"});
    assert_eq!(defined["metadata"]["labels"], always);
    admin.delete(&format!("{SERVICES}/v1.example.com")).await.ok();
    until(&admin, "v1.example.com", "Local").await;
    admin.delete(&format!("{DEFINITIONS}/widgets.example.com")).await.ok();
    let deadline = Deadline::start();
    while admin.get(&format!("{SERVICES}/v1.example.com")).await.code != 404 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}
