//! A scripted HTTPS server on loopback that acts as an OIDC provider or an auth webhook.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube_api::Clock;
use kube_api::pki::Pki;
use kube_api::serve::tls_config;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Maps the server's URL, a request path and a body to a status code and a JSON document, plain text or
/// redirect location.
type FakeAuthHandler = dyn Fn(&str, &str, &Value) -> (u16, Value) + Send + Sync;

/// A running scripted HTTPS server that records the requested paths.
pub(super) struct FakeAuthServer {
    pub(super) url: String,
    pub(super) ca_pem: String,
    calls: Arc<Mutex<Vec<String>>>,
}

impl FakeAuthServer {
    pub(super) async fn start(
        script: impl Fn(&str, &str, &Value) -> (u16, Value) + Send + Sync + 'static,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path().join("pki"), Clock::system().now()).unwrap();
        let address = Ipv4Addr::LOCALHOST;
        let identity = pki.server("users", "users", &["localhost"], &[address.into()]).unwrap();
        let tls = tokio_rustls::TlsAcceptor::from(tls_config(&identity, pki.ca_pem()).unwrap());
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let url = format!("https://127.0.0.1:{}", listener.local_addr().unwrap().port());
        let calls: Arc<Mutex<Vec<_>>> = Arc::default();
        let script: Arc<FakeAuthHandler> = Arc::new(script);
        let seen = Arc::clone(&calls);
        let base_url = url.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                let seen = Arc::clone(&seen);
                let script = Arc::clone(&script);
                let base_url = base_url.clone();
                tokio::spawn(async move {
                    let Ok(stream) = tls.accept(stream).await else { return };
                    let answer = service_fn(|request| handle_request(request, &base_url, &seen, &*script));
                    let builder = hyper::server::conn::http1::Builder::new();
                    let _ = builder.serve_connection(TokioIo::new(stream), answer).await;
                });
            }
        });
        Self { url, ca_pem: pki.ca_pem().to_owned(), calls }
    }

    /// Returns the number of requests to a path.
    pub(super) fn count(&self, path: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|at| *at == path).count()
    }

    /// Writes a kubeconfig into `dir` that points to a path on this server.
    pub(super) fn kubeconfig(&self, dir: &Path, path: &str) -> PathBuf {
        std::fs::write(dir.join("ca.pem"), &self.ca_pem).unwrap();
        let cluster = json!({"server": format!("{}{path}", self.url), "certificate-authority": "ca.pem"});
        let config = json!({
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}], "current-context": "x",
        });
        let file = dir.join("kubeconfig");
        std::fs::write(&file, config.to_string()).unwrap();
        file
    }
}

async fn handle_request(
    request: Request<hyper::body::Incoming>,
    base_url: &str,
    seen: &Mutex<Vec<String>>,
    script: &FakeAuthHandler,
) -> Result<Response<Full<bytes::Bytes>>, std::convert::Infallible> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    seen.lock().unwrap().push(path.clone());
    let (code, document) = script(base_url, &path, &serde_json::from_slice(&body).unwrap_or_default());
    let response = Response::builder().status(code);
    Ok(match document.as_str() {
        Some(text) if code == 200 => response.body(Full::from(text.to_owned())),
        Some(location) => response.header("location", location).body(Full::default()),
        None => response.body(Full::from(document.to_string())),
    }
    .unwrap())
}
