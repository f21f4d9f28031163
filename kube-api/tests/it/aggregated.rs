//! Aggregated APIs served in-process, and automatically registered APIServices.

use std::sync::Arc;
use std::time::Duration;

use kube_api::kinds::{Kinds, Scope};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;

use crate::catalog::{NOTES, note, note_kind};
use crate::custom::{CRDS, definition};
use crate::raw::{AdminFixture, admin};
use crate::watch::WatchReader;

pub(crate) const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// Waits until the APIService exists and its condition has this reason.
pub(crate) async fn wait_for_api_service(admin: &AdminFixture, name: &str, reason: &str) -> Value {
    let deadline = Deadline::start();
    loop {
        let found = admin.get(&format!("{API_SERVICES}/{name}")).await;
        if found.code == 200 && found.json()["status"]["conditions"][0]["reason"] == reason {
            return found.json();
        }
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the group names in `/apis`, and the aggregated discovery entry of the last group.
pub(crate) async fn discovered_groups(admin: &AdminFixture) -> (Vec<String>, Value) {
    let listed = admin.get("/apis").await.ok();
    let names = listed["groups"].as_array().unwrap().iter();
    let names = names.map(|group| group["name"].as_str().unwrap().to_owned()).collect();
    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let request = http::Request::get("/apis").header("accept", accept);
    let response = admin.send(request.body(http_body_util::Full::default()).unwrap()).await;
    let found = crate::raw::collect(response).await.ok();
    (names, found["items"].as_array().unwrap().last().unwrap().clone())
}

#[tokio::test]
async fn in_process_aggregated_api_serves_its_group() {
    let admin = admin().await;
    let kinds = Arc::new(Kinds::new([Arc::new(note_kind(Scope::Namespaced))]));
    let other = ApiServer::builder(Arc::new(MemoryStore::new())).kinds(kinds).build().await.unwrap();
    assert_eq!(admin.get(NOTES).await.code, 404);
    admin.server.add_aggregated("example.com", "v1", other.clone()).await;
    let (names, last) = discovered_groups(&admin).await;
    assert_eq!(names.last().unwrap(), "example.com");
    assert_eq!(last["versions"][0]["resources"][0]["resource"], "notes");
    assert_eq!(admin.get("/apis/example.com").await.ok()["preferredVersion"]["version"], "v1");
    assert_eq!(admin.get("/apis/example.com/v1").await.ok()["resources"][0]["name"], "notes");
    let mut lines = WatchReader::start_at(&admin, NOTES, "").await;
    admin.post(NOTES, note("a")).await.ok();
    assert_eq!(lines.event().await, ("ADDED".to_owned(), "a".to_owned()));
    let other_admin = AdminFixture { service: other.as_user(User::admin()), server: other };
    assert_eq!(other_admin.get(&format!("{NOTES}/a")).await.ok()["data"], json!({"a": "b"}));
    let service = wait_for_api_service(&admin, "v1.example.com", "Local").await;
    assert_eq!(service["spec"]["groupPriorityMinimum"], 100);
    // Both the main server and the aggregated server authorize the request.
    let ann =
        AdminFixture { service: admin.server.as_user(User::new("ann", ["people"])), server: admin.server };
    assert_eq!(ann.get(NOTES).await.code, 403);
}

#[tokio::test]
async fn every_group_version_gets_local_api_service() {
    let admin = admin().await;
    let apps = wait_for_api_service(&admin, "v1.apps", "Local").await;
    assert_eq!(apps["metadata"]["labels"], json!({"kube-aggregator.kubernetes.io/automanaged": "onstart"}));
    assert_eq!(
        apps["spec"],
        json!({"group": "apps", "version": "v1", "groupPriorityMinimum": 17_800, "versionPriority": 15})
    );
    let core = wait_for_api_service(&admin, "v1.", "Local").await;
    assert_eq!(core["spec"].get("group"), None);
    admin.post(CRDS, definition()).await.ok();
    let defined = wait_for_api_service(&admin, "v1.example.com", "Local").await;
    let always = json!({"kube-aggregator.kubernetes.io/automanaged": "true"});
    assert_eq!(defined["metadata"]["labels"], always);
    admin.delete(&format!("{API_SERVICES}/v1.example.com")).await.ok();
    wait_for_api_service(&admin, "v1.example.com", "Local").await;
    admin.delete(&format!("{CRDS}/widgets.example.com")).await.ok();
    let deadline = Deadline::start();
    while admin.get(&format!("{API_SERVICES}/v1.example.com")).await.code != 404 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}
