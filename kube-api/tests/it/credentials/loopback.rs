//! A server on loopback that knows users.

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

/// What is answered at a path, given the server's own URL and the body: a status and a document, plain text, or the place to go to.
type Script = dyn Fn(&str, &str, &Value) -> (u16, Value) + Send + Sync;

/// See the module.
pub(super) struct Loopback {
    pub(super) url: String,
    pub(super) ca_pem: String,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Loopback {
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
        let (calls, script): (Arc<Mutex<Vec<_>>>, Arc<Script>) = (Arc::default(), Arc::new(script));
        let (seen, own) = (Arc::clone(&calls), url.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, seen, script, own) =
                    (tls.clone(), Arc::clone(&seen), Arc::clone(&script), own.clone());
                tokio::spawn(async move {
                    let Ok(stream) = tls.accept(stream).await else { return };
                    let answer = service_fn(|request| answer(request, &own, &seen, &*script));
                    let builder = hyper::server::conn::http1::Builder::new();
                    let _ = builder.serve_connection(TokioIo::new(stream), answer).await;
                });
            }
        });
        Self { url, ca_pem: pki.ca_pem().to_owned(), calls }
    }

    /// How often it was asked at a path.
    pub(super) fn count(&self, path: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|at| *at == path).count()
    }

    /// A kubeconfig in this folder that leads to a path.
    pub(super) fn kubeconfig(&self, folder: &Path, path: &str) -> PathBuf {
        std::fs::write(folder.join("ca.pem"), &self.ca_pem).unwrap();
        let cluster = json!({"server": format!("{}{path}", self.url), "certificate-authority": "ca.pem"});
        let config = json!({
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}], "current-context": "x",
        });
        let file = folder.join("kubeconfig");
        std::fs::write(&file, config.to_string()).unwrap();
        file
    }
}

async fn answer(
    request: Request<hyper::body::Incoming>,
    own: &str,
    seen: &Mutex<Vec<String>>,
    script: &Script,
) -> Result<Response<Full<bytes::Bytes>>, std::convert::Infallible> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    seen.lock().unwrap().push(path.clone());
    let (code, document) = script(own, &path, &serde_json::from_slice(&body).unwrap_or_default());
    let response = Response::builder().status(code);
    Ok(match document.as_str() {
        Some(text) if code == 200 => response.body(Full::from(text.to_owned())),
        Some(place) => response.header("location", place).body(Full::default()),
        None => response.body(Full::from(document.to_string())),
    }
    .unwrap())
}
