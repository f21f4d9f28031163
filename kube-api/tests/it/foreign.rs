//! Startup checks on stores with another server's data, or with undecryptable or corrupt data.

use std::sync::Arc;

use kube_api::encrypt::Encryption;
use kube_api::{ApiServer, Builder, User};
use kube_store::{MemoryStore, StoreExt};
use serde_json::json;

use crate::raw::AdminFixture;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const KEY: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=";
const OTHER_KEY: &str = "QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVoxMjM0NTY=";

/// Returns an API server builder with these encryption providers for Secrets.
async fn builder(store: &Arc<MemoryStore>, providers: &str) -> Builder {
    let builder = ApiServer::builder(Arc::clone(store) as Arc<dyn kube_store::Store>);
    if providers.is_empty() {
        return builder;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
    std::fs::write(&file, format!("{head}\nresources: [{{resources: [secrets], providers: [{providers}]}}]"))
        .unwrap();
    builder.encryption(Encryption::open(file.path()).await.unwrap())
}

/// Returns a store that a stopped server left behind, with the Secrets `a` and `b`.
async fn populated_store(providers: &str) -> Arc<MemoryStore> {
    let first = Arc::new(MemoryStore::new());
    let copy = Arc::new(MemoryStore::new());
    let server = builder(&first, providers).await.build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    for name in ["a", "b"] {
        admin.post(SECRETS, json!({"metadata": {"name": name}})).await.ok();
    }
    for found in first.list("/").await.unwrap().kvs {
        copy.put(found.key, found.value).await.unwrap();
    }
    copy
}

async fn startup_error(store: &Arc<MemoryStore>, providers: &str) -> String {
    let before = store.revision().await.unwrap();
    let error = builder(store, providers).await.build().await.unwrap_err();
    assert_eq!(store.revision().await.unwrap(), before, "{error}");
    error.to_string()
}

fn provider(kind: &str, name: &str, secret: &str) -> String {
    format!("{{{kind}: {{keys: [{{name: {name}, secret: {secret}}}]}}}}")
}

#[tokio::test]
async fn startup_rejects_other_servers_data_before_first_write() {
    for (key, value, named) in [
        ("/registry/namespaces/default", "k8s\0", "stock Kubernetes"),
        ("/registry/minions/a", "{}", "stock Kubernetes"),
        ("/registry/apiextensions.k8s.io/customresourcedefinitions/a", "k8s\0", "protobuf"),
        ("/registry/gadgets/a", "{}", "unknown layout"),
    ] {
        let store = Arc::new(MemoryStore::new());
        store.put("/registry/a.example/things/default/a", "{}").await.unwrap();
        store.put(key, value).await.unwrap();
        let refusal = startup_error(&store, "").await;
        assert!(refusal.contains(named) && refusal.contains(key), "{refusal}");
    }
    let mixed = populated_store("").await;
    mixed.put("/registry/namespaces/default", "k8s\0").await.unwrap();
    assert!(startup_error(&mixed, "").await.contains("stock Kubernetes"));
}

#[tokio::test]
async fn startup_requires_every_encryption_key() {
    for kind in ["aesgcm", "aescbc", "secretbox"] {
        let store = populated_store(&provider(kind, "one", KEY)).await;
        for wrong in [String::new(), provider(kind, "two", KEY), provider(kind, "one", OTHER_KEY)] {
            let refusal = startup_error(&store, &wrong).await;
            assert!(refusal.contains(&format!("k8s:enc:{kind}:v1:one: (2 key(s)")), "{refusal}");
        }
        let damaged = format!("k8s:enc:{kind}:v1:one:damaged");
        store.put("/registry/core/secrets/default/a", damaged).await.unwrap();
        builder(&store, &provider(kind, "one", KEY)).await.build().await.unwrap();
    }
    assert!(
        startup_error(&populated_store("").await, &provider("aesgcm", "one", KEY)).await.contains("identity")
    );
}

#[tokio::test]
async fn startup_tolerates_single_corrupt_object() {
    for value in ["{\"metadata\":", "noise", "k8s\0noise"] {
        let store = populated_store("").await;
        for key in ["/registry/core/secrets/default/a", "/registry/stray", "/elsewhere"] {
            store.put(key, value).await.unwrap();
        }
        let server = builder(&store, "").await.build().await.unwrap();
        let admin = AdminFixture { service: server.as_user(User::admin()), server };
        admin.get(&format!("{SECRETS}/b")).await.ok();
    }
}
