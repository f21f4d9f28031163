use std::convert::Infallible;
use std::path::Path;

use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube_store::{MemoryStore, StoreExt};
use prost::Message;
use tokio::net::UnixListener;
use tonic::Code;

use super::client::{DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse};
use super::*;
use crate::encrypt::{EncryptedStore, Encryption};

/// A fake KMS plugin that encrypts by inverting bits, and whose key ID can be changed.
#[derive(Debug, Default)]
struct FakeKmsPlugin {
    key_id: Mutex<&'static str>,
    calls: Mutex<Vec<String>>,
    /// The gRPC status code of `Decrypt` calls.
    decrypt_status: Mutex<i32>,
}

impl FakeKmsPlugin {
    fn respond(&self, method: &str, request_bytes: &[u8]) -> Vec<u8> {
        let key_id = (*self.key_id.lock()).to_owned();
        let invert = |bytes: Vec<u8>| bytes.into_iter().map(|byte| !byte).collect();
        match method {
            "Encrypt" => {
                let ciphertext = invert(EncryptRequest::decode(request_bytes).unwrap().plaintext);
                let annotations = [("turned.example.com".to_owned(), b"yes".to_vec())].into();
                EncryptResponse { ciphertext, key_id, annotations }.encode_to_vec()
            }
            "Decrypt" => {
                let request = DecryptRequest::decode(request_bytes).unwrap();
                assert_eq!(request.annotations["turned.example.com"], b"yes");
                DecryptResponse { plaintext: invert(request.ciphertext) }.encode_to_vec()
            }
            _ => StatusResponse { version: "v2".into(), healthz: "ok".into(), key_id }.encode_to_vec(),
        }
    }
}

async fn handle_request(
    request: Request<Incoming>,
    service: Arc<FakeKmsPlugin>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let method = request.uri().path().trim_start_matches("/v2.KeyManagementService/").to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    service.calls.lock().push(method.clone());
    let message = service.respond(&method, &body[5..]);
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let status = if method == "Decrypt" { *service.decrypt_status.lock() } else { 0 };
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from(status))]);
    let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
    let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(Response::builder().header("content-type", "application/grpc").body(body).unwrap())
}

fn serve(socket: &Path, service: &Arc<FakeKmsPlugin>) {
    let listener = UnixListener::bind(socket).unwrap();
    let service = Arc::clone(service);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = Arc::clone(&service);
            let handler = service_fn(move |request| handle_request(request, Arc::clone(&service)));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), handler));
        }
    });
}

async fn start(socket: &Path) -> Arc<KmsProvider> {
    let endpoint = format!("unix://{}", socket.display());
    let name = "a".to_owned();
    let timeout = "3s".to_owned();
    let config = KmsConfiguration { api_version: "v2".to_owned(), name, cachesize: None, endpoint, timeout };
    KmsProvider::start(&config, &EncryptionTasks::default()).await.unwrap()
}

#[tokio::test]
async fn kms_plugin_is_called_only_for_new_dek_seeds() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("kms");
    let service = Arc::new(FakeKmsPlugin { key_id: Mutex::new("1"), ..FakeKmsPlugin::default() });
    serve(&socket, &service);
    let kms = start(&socket).await;
    let storage_key = b"/registry/a";
    let plain = b"secret";
    let stored = kms.encrypt(plain, storage_key).unwrap();
    assert_ne!(stored, kms.encrypt(plain, storage_key).unwrap());
    assert_eq!(
        kms.decrypt(&stored, storage_key).await.unwrap(),
        DecryptedValue { plain: Bytes::from_static(plain), is_stale: false }
    );
    assert!(
        kms.decrypt(&stored, b"/registry/b")
            .await
            .unwrap_err()
            .to_string()
            .ends_with("message authentication failed")
    );
    assert_eq!(*service.calls.lock(), ["Status", "Encrypt"]);
    // A newly started KMS provider asks the plugin to decrypt the DEK seed only once.
    let other = start(&socket).await;
    service.calls.lock().clear();
    for _ in 0..2 {
        assert_eq!(other.decrypt(&stored, storage_key).await.unwrap().plain, &plain[..]);
    }
    assert_eq!(*service.calls.lock(), ["Decrypt"]);
    *service.key_id.lock() = "2";
    other.check_health().await;
    assert!(
        other.is_healthy() && other.decrypt(&stored, storage_key).await.unwrap().is_stale,
        "it would be written otherwise"
    );
}

#[tokio::test]
async fn kms_write_fails_while_plugin_is_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let kms = start(&dir.path().join("none")).await;
    assert!(!kms.is_healthy());
    assert!(kms.encrypt(b"x", b"y").unwrap_err().to_string().contains("is not healthy"));
}

#[tokio::test]
async fn kms_outage_at_startup_is_not_a_lost_key() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("kms");
    let service = Arc::new(FakeKmsPlugin { key_id: Mutex::new("1"), ..FakeKmsPlugin::default() });
    serve(&socket, &service);

    let file = dir.path().join("config");
    let config = serde_json::json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"kms": {
            "apiVersion": "v2", "name": "a", "timeout": "60s", "endpoint": format!("unix://{}", socket.display())}}]}]});
    std::fs::write(&file, config.to_string()).unwrap();

    let key = "/registry/core/secrets/n/a";
    let store = Arc::new(MemoryStore::new());
    let encrypted = EncryptedStore::new(store.clone(), Encryption::open(&file).await.unwrap());
    encrypted.put(key, "{}").await.unwrap();
    let stored = store.get(key).await.unwrap().unwrap();

    let restarted = Encryption::open(&file).await.unwrap();
    for (code, may_start) in
        [(Code::Unavailable, true), (Code::ResourceExhausted, true), (Code::NotFound, false)]
    {
        *service.decrypt_status.lock() = code.into();
        assert_eq!(restarted.check_decryptable(&stored).await.is_ok(), may_start, "{code:?}");
    }
}
