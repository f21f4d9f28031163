//! Service account tokens from a fake external signer on a Unix socket.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::auth::Authentication;
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use prost::Message;
use prost::encoding::{bool as boolean, bytes as byte_string, int64, string};
use rcgen::{KeyPair, PublicKeyData};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::json;

use super::{ACCOUNTS, whoami};
use crate::raw::{AdminFixture, TestResponse};

struct FakeSigner {
    /// The ID of each key, the key, and whether it is excluded from discovery. The last one signs.
    keys: Vec<(&'static str, KeyPair, bool)>,
    max_seconds: i64,
}

fn key(id: &'static str, is_excluded: bool) -> (&'static str, KeyPair, bool) {
    (id, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), is_excluded)
}

impl FakeSigner {
    fn respond(&self, method: &str, request: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        match method {
            "/v1.ExternalJWTSigner/Metadata" => int64::encode(1, &self.max_seconds, &mut message),
            "/v1.ExternalJWTSigner/FetchKeys" => {
                for (id, key, is_excluded) in &self.keys {
                    let mut entry = (*id).to_owned().encode_to_vec();
                    byte_string::encode(2, &key.subject_public_key_info(), &mut entry);
                    boolean::encode(3, is_excluded, &mut entry);
                    byte_string::encode(1, &entry, &mut message);
                }
                byte_string::encode(2, &1_i64.encode_to_vec(), &mut message);
                int64::encode(3, &3600, &mut message);
            }
            "/v1.ExternalJWTSigner/Sign" => {
                let (id, key, _) = self.keys.last().unwrap();
                let random = SystemRandom::new();
                let key =
                    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random);
                let header =
                    URL_SAFE_NO_PAD.encode(json!({"alg": "ES256", "kid": id, "typ": "JWT"}).to_string());
                let signed = format!("{header}.{}", String::decode(request).unwrap());
                let signature = key.unwrap().sign(&random, signed.as_bytes()).unwrap();
                string::encode(1, &header, &mut message);
                string::encode(2, &URL_SAFE_NO_PAD.encode(signature), &mut message);
            }
            _ => panic!("unknown method {method}"),
        }
        message
    }
}

async fn start(socket: &Path, signer: &Arc<Mutex<FakeSigner>>) -> Result<AdminFixture, kube_api::BuildError> {
    let signer = Arc::clone(signer);
    // The first fetch of the keys gets `Unavailable`, which must not fail the start.
    let has_failed = Arc::new(AtomicBool::new(false));
    crate::grpc::serve(socket, move |method, request| {
        if method.ends_with("FetchKeys") && !has_failed.swap(true, Ordering::Relaxed) {
            return Err(14);
        }
        Ok(signer.lock().unwrap().respond(method, request))
    });
    let mut authentication = Authentication::default();
    authentication.service_accounts.signing_endpoint = Some(socket.display().to_string());
    let server =
        ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication).build().await?;
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
    Ok(admin)
}

async fn request_token(admin: &AdminFixture) -> TestResponse {
    admin.post(&format!("{ACCOUNTS}/default/token"), json!({"spec": {"expirationSeconds": 100_000}})).await
}

#[tokio::test]
async fn external_signer_signs_tokens_and_rotates_keys() {
    let dir = tempfile::tempdir().unwrap();
    let signer =
        Arc::new(Mutex::new(FakeSigner { keys: vec![key("old", true), key("a", false)], max_seconds: 7200 }));
    let admin = start(&dir.path().join("socket"), &signer).await.unwrap();
    let status = async |issued: &serde_json::Value| {
        whoami(&admin.server, issued["status"]["token"].as_str().unwrap()).await.code
    };
    let first = request_token(&admin).await.ok();
    assert_eq!((status(&first).await, &first["spec"]["expirationSeconds"]), (201, &json!(7200)));
    let published = admin.get("/openid/v1/jwks").await.ok()["keys"].take();
    assert_eq!((&published[0]["kid"], published.get(1)), (&json!("a"), None));

    signer.lock().unwrap().keys = vec![key("b", false)];
    let second = request_token(&admin).await.ok();
    assert_eq!([status(&first).await, status(&second).await], [401, 201]);

    signer.lock().unwrap().keys.push(key("unpublished", true));
    assert_eq!(request_token(&admin).await.code, 500);
}

#[tokio::test]
async fn unusable_external_signer_fails_startup() {
    for (keys, max_seconds) in
        [(vec![key("a", false)], 599), (Vec::new(), 7200), (vec![key("", false)], 7200)]
    {
        let dir = tempfile::tempdir().unwrap();
        let signer = Arc::new(Mutex::new(FakeSigner { keys, max_seconds }));
        let error = start(&dir.path().join("socket"), &signer).await.err().unwrap().to_string();
        assert!(error.contains("external token signer"), "{error}");
    }
}
