//! Encryption at rest.

use std::sync::Arc;

use kube_api::auth::Authentication;
use kube_api::encrypt::Encryption;
use kube_api::{ApiServer, Config, User};
use kube_store::{MemoryStore, StoreExt};
use serde_json::json;

use crate::raw::AdminFixture;
use crate::watch::WatchReader;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn server_with_keys(store: &Arc<MemoryStore>, keys: &str) -> AdminFixture {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [secrets]\n  providers: [{{aesgcm: {{keys: [{keys}]}}}}, {{identity: {{}}}}]\n"
    );
    std::fs::write(&file, text).unwrap();
    let encryption = Encryption::open(file.path()).await.unwrap();
    let server = ApiServer::builder(Arc::clone(store) as Arc<dyn kube_store::Store>);
    // Bootstrap token authentication reads Secrets, but the server must start even if it cannot decrypt them.
    let mut authentication = Authentication::default();
    authentication.bootstrap_tokens = true;
    let server = server.config(Config { require_decryptable: false, ..Config::default() });
    let server = server.encryption(encryption).authentication(authentication).build().await.unwrap();
    AdminFixture { service: server.as_user(User::admin()), server }
}

async fn raw_stored_value(store: &MemoryStore, key: &str) -> String {
    let found = store.get(format!("/registry/core/{key}")).await.unwrap().unwrap();
    String::from_utf8_lossy(&found.value).into_owned()
}

#[tokio::test]
async fn secrets_are_encrypted_at_rest_and_rewritten_with_new_key() {
    let one = "{name: one, secret: YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=}";
    let two = "{name: two, secret: QUJDREVGR0hJSktMTU5PUFFSU1RVVldYWVoxMjM0NTY=}";
    let store = Arc::new(MemoryStore::new());
    let secret = |name: &str| json!({"metadata": {"name": name}, "stringData": {"password": "open sesame"}});
    AdminFixture::with_store(Arc::clone(&store), kube_api::Config::default())
        .await
        .post(SECRETS, secret("old"))
        .await
        .ok();
    let admin = server_with_keys(&store, one).await;
    let created = admin.post(SECRETS, secret("new")).await.ok();
    assert!(raw_stored_value(&store, "secrets/default/old").await.starts_with('{'));
    assert!(raw_stored_value(&store, "secrets/default/new").await.starts_with("k8s:enc:aesgcm:v1:one:"));
    assert!(raw_stored_value(&store, "namespaces/default").await.starts_with('{'));
    assert_eq!(admin.get(&format!("{SECRETS}/new")).await.ok(), created);
    let names = |listed: serde_json::Value| listed["items"].as_array().unwrap().len();
    assert_eq!(names(admin.get(SECRETS).await.ok()), 2);
    let mut lines = WatchReader::start_at(&admin, SECRETS, "").await;
    assert_eq!(lines.event().await, ("ADDED".to_owned(), "new".to_owned()));
    let admin = server_with_keys(&store, &format!("{two}, {one}")).await;
    for name in ["new", "old"] {
        let path = format!("{SECRETS}/{name}");
        let same = admin.get(&path).await.ok();
        admin.put(&path, same).await.ok();
        assert!(
            raw_stored_value(&store, &format!("secrets/default/{name}"))
                .await
                .starts_with("k8s:enc:aesgcm:v1:two:")
        );
    }
    // With the encryption key missing, reads fail instead of returning an empty result.
    let admin = server_with_keys(&store, one).await;
    let (code, _, message) = admin.get(SECRETS).await.status();
    let expected = "Internal error occurred: unable to transform key \"/registry/core/secrets/default/new\": no matching key was found for the provided AES transformer";
    assert_eq!((code, message.as_str()), (500, expected));
    assert_eq!(admin.get(&format!("{SECRETS}/new")).await.code, 500);
    assert_eq!(admin.get("/api/v1/namespaces/default").await.code, 200);
}
