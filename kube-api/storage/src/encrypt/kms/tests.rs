use std::convert::Infallible;
use std::path::Path;

use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixListener;

use super::client::{DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse};
use super::*;

/// A service that turns bytes around; what it calls its key may change.
#[derive(Debug)]
struct Turning {
    key_id: Mutex<&'static str>,
    calls: Mutex<Vec<String>>,
}

impl Turning {
    fn answer(&self, method: &str, question: &[u8]) -> Vec<u8> {
        let key_id = (*self.key_id.lock()).to_owned();
        let turned = |bytes: Vec<u8>| bytes.into_iter().map(|byte| !byte).collect();
        match method {
            "Encrypt" => {
                let ciphertext = turned(EncryptRequest::decode(question).unwrap().plaintext);
                let annotations = [("turned.example.com".to_owned(), b"yes".to_vec())].into();
                EncryptResponse { ciphertext, key_id, annotations }.encode_to_vec()
            }
            "Decrypt" => {
                let request = DecryptRequest::decode(question).unwrap();
                assert_eq!(request.annotations["turned.example.com"], b"yes");
                DecryptResponse { plaintext: turned(request.ciphertext) }.encode_to_vec()
            }
            _ => StatusResponse { version: "v2".into(), healthz: "ok".into(), key_id }.encode_to_vec(),
        }
    }
}

async fn answer(
    request: Request<Incoming>,
    service: Arc<Turning>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let method = request.uri().path().trim_start_matches("/v2.KeyManagementService/").to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    service.calls.lock().push(method.clone());
    let message = service.answer(&method, &body[5..]);
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let ended = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))]);
    let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
    let body = body.with_trailers(std::future::ready(Some(Ok(ended))));
    Ok(Response::builder().header("content-type", "application/grpc").body(body).unwrap())
}

fn serve(socket: &Path, service: &Arc<Turning>) {
    let (listener, service) = (UnixListener::bind(socket).unwrap(), Arc::clone(service));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = Arc::clone(&service);
            let answering = service_fn(move |request| answer(request, Arc::clone(&service)));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), answering));
        }
    });
}

async fn start(socket: &Path) -> Arc<Kms> {
    let endpoint = format!("unix://{}", socket.display());
    let (name, timeout) = ("a".to_owned(), "3s".to_owned());
    let config = Service { api_version: "v2".to_owned(), name, cachesize: None, endpoint, timeout };
    Kms::start(&config).await.unwrap()
}

#[tokio::test]
async fn the_service_sees_seeds_and_only_when_they_are_new() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("kms");
    let service = Arc::new(Turning { key_id: Mutex::new("1"), calls: Mutex::default() });
    serve(&socket, &service);
    let kms = start(&socket).await;
    let (place, plain) = (b"/registry/a", b"secret");
    let stored = kms.seal(plain, place).unwrap();
    assert_ne!(stored, kms.seal(plain, place).unwrap());
    assert_eq!(kms.open(&stored, place).await.unwrap(), (Bytes::from_static(plain), false));
    assert!(kms.open(&stored, b"/registry/b").await.unwrap_err().ends_with("message authentication failed"));
    assert_eq!(*service.calls.lock(), ["Status", "Encrypt"]);
    // Whoever starts anew asks once.
    let other = start(&socket).await;
    service.calls.lock().clear();
    for _ in 0..2 {
        assert_eq!(other.open(&stored, place).await.unwrap().0, &plain[..]);
    }
    assert_eq!(*service.calls.lock(), ["Decrypt"]);
    *service.key_id.lock() = "2";
    other.look().await;
    assert!(
        other.is_healthy() && other.open(&stored, place).await.unwrap().1,
        "it would be written otherwise"
    );
}

#[tokio::test]
async fn without_the_service_nothing_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let kms = start(&folder.path().join("none")).await;
    assert!(!kms.is_healthy());
    assert!(kms.seal(b"x", b"y").unwrap_err().contains("is not healthy"));
}
