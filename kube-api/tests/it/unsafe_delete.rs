//! Deleting objects that cannot be decrypted or decoded.

use std::sync::{Arc, Mutex};

use kube_api::auth::AuthorizationMode::Rbac;
use kube_api::encrypt::Encryption;
use kube_api::{ApiServer, Level};
use kube_store::{MemoryStore, StoreExt};
use prost::Message;
use prost::encoding::string;
use serde_json::{Value, json};

use crate::authorization::{admin, caller, grant};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

async fn start_encrypted(store: &Arc<MemoryStore>, level: Level, provider: &Value) -> ApiServer {
    let file = tempfile::NamedTempFile::new().unwrap();
    let resources = json!([{"resources": ["secrets"], "providers": [provider, {"identity": {}}]}]);
    let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
    std::fs::write(&file, config.to_string()).unwrap();
    let builder = ApiServer::builder(Arc::clone(store) as Arc<dyn kube_store::Store>)
        .level(level)
        .authorization([Rbac]);
    builder.encryption(Encryption::open(file.path()).await.unwrap()).build().await.unwrap()
}

/// Starts a server with the Secrets `intact`, `lost-key` and `garbled`.
async fn start(level: Level) -> ApiServer {
    let store = Arc::new(MemoryStore::new());
    let keys = json!({"keys": [{"name": "one", "secret": "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY="}]});
    let server = start_encrypted(&store, level, &json!({"aesgcm": keys})).await;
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

/// Answers as a KMS plugin with this health, whose every `Decrypt` call fails with this code.
fn failing_kms((health, code): (&str, u16), method: &str, request: &[u8]) -> crate::grpc::Reply {
    let (mut message, fields) = match method.trim_start_matches("/v2.KeyManagementService/") {
        "Status" => (Vec::new(), vec![(1, "v2"), (2, health), (3, "key")]),
        "Encrypt" => (Vec::<u8>::decode(request).unwrap().encode_to_vec(), vec![(2, "key")]),
        _ => return Err(code),
    };
    for (tag, value) in fields {
        string::encode(tag, &value.to_owned(), &mut message);
    }
    Ok(message)
}

#[tokio::test]
async fn unsafe_delete_is_refused_during_kms_outage() {
    let unknown = 2;
    let deadline_exceeded = 4;
    let unavailable = 14;
    let dir = tempfile::tempdir().unwrap();
    let state = Arc::new(Mutex::new(("ok", unavailable)));
    let socket = dir.path().join("kms");
    let plugin = Arc::clone(&state);
    crate::grpc::serve(&socket, move |method, request| failing_kms(*plugin.lock().unwrap(), method, request));
    let endpoint = format!("unix://{}", socket.display());
    let kms = json!({"kms": {"apiVersion": "v2", "name": "a", "endpoint": endpoint, "timeout": "60s"}});
    // Only the server that writes an object can read it without calling the plugin.
    let store = Arc::new(MemoryStore::new());
    let writer = start_encrypted(&store, Level::V1_37, &kms).await;
    let other = start_encrypted(&store, Level::V1_37, &kms).await;
    admin(&writer).send("POST", SECRETS, json!({"metadata": {"name": "a"}})).await.ok();
    for (plugin, code) in [
        (("ok", unavailable), 503),
        (("ok", deadline_exceeded), 503),
        (("down", unknown), 503),
        (("ok", unknown), 200),
    ] {
        *state.lock().unwrap() = plugin;
        assert_eq!(delete(&other, "admin", "a", json!({OPTION: true})).await, code, "{plugin:?}");
    }
}
