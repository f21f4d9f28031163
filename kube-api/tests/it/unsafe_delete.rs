//! Deleting objects that cannot be decrypted or decoded.

use std::sync::Arc;

use kube_api::auth::AuthorizationMode::Rbac;
use kube_api::encrypt::Encryption;
use kube_api::{ApiServer, Level};
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::authorization::{admin, caller, grant};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// Starts a server with the Secrets `intact`, `lost-key` and `garbled`.
async fn start(level: Level) -> ApiServer {
    let (store, file) = (Arc::new(MemoryStore::new()), tempfile::NamedTempFile::new().unwrap());
    let keys = json!({"keys": [{"name": "one", "secret": "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY="}]});
    let resources = json!([{"resources": ["secrets"], "providers": [{"aesgcm": keys}, {"identity": {}}]}]);
    let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
    std::fs::write(&file, config.to_string()).unwrap();
    let builder = ApiServer::builder(Arc::clone(&store) as Arc<dyn kube_store::Store>)
        .level(level)
        .authorization([Rbac]);
    let server = builder.encryption(Encryption::open(file.path()).await.unwrap()).build().await.unwrap();
    admin(&server).send("POST", SECRETS, json!({"metadata": {"name": "intact"}})).await.ok();
    for (name, value) in
        [("lost-key", "k8s:enc:aesgcm:v1:two:0123456789abcdef"), ("garbled", "{\"metadata\":")]
    {
        store.put(format!("/registry/core/secrets/default/{name}"), value).await.unwrap();
    }
    server
}

async fn delete(server: &ApiServer, user: &str, name: &str, options: Value) -> u16 {
    let client = if user == "admin" { admin(server) } else { caller(server, user, &[]) };
    client.send("DELETE", format!("{SECRETS}/{name}").trim_end_matches('/'), options).await.code
}

#[tokio::test]
async fn unreadable_object_is_deleted_only_with_option_and_verb() {
    let server = start(Level::V1_37).await;
    let rule = |verbs: &[&str]| json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": verbs}]);
    grant(&server, "ann", rule(&["delete"])).await;
    grant(&server, "bob", rule(&["delete", "unsafe-delete-ignore-read-errors"])).await;
    for (user, name, options, code) in [
        ("bob", "lost-key", json!({}), 500),
        ("ann", "lost-key", json!({OPTION: true}), 403),
        ("bob", "lost-key", json!({OPTION: true, "gracePeriodSeconds": 0}), 422),
        ("admin", "", json!({OPTION: true}), 422),
        ("bob", "intact", json!({OPTION: true}), 422),
        ("bob", "lost-key", json!({OPTION: true, "dryRun": ["All"]}), 200),
        ("bob", "lost-key", json!({OPTION: true}), 200),
        ("bob", "lost-key", json!({OPTION: true}), 404),
        ("bob", "garbled", json!({OPTION: true}), 200),
    ] {
        assert_eq!(delete(&server, user, name, options.clone()).await, code, "{user} {name} {options}");
    }
    let listed = admin(&server).send_until(200, "GET", SECRETS, Value::Null).await.ok();
    assert_eq!(listed["items"].as_array().unwrap().len(), 1, "{listed}");
}

#[tokio::test]
async fn unsafe_delete_option_is_ignored_before_1_37() {
    assert_eq!(delete(&start(Level::V1_36).await, "admin", "lost-key", json!({OPTION: true})).await, 500);
}
