//! A scripted webhook server on loopback.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube_api::Clock;
use kube_api::pki::Pki;
use kube_api::serve::tls_config;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Maps a path and a review's `request` to its `response` without the UID. `None` makes the webhook hang.
type FakeWebhookHandler = dyn Fn(&str, &Value) -> Option<Value> + Send + Sync;

/// The path and the review's `request` of each call.
type RecordedWebhookCalls = Vec<(String, Value)>;

/// A running webhook server that records its calls.
pub(crate) struct FakeWebhookServer {
    port: u16,
    ca: String,
    /// The path and the review's `request` of each call.
    pub(crate) calls: Arc<Mutex<RecordedWebhookCalls>>,
    /// The complete request bodies received.
    pub(crate) bodies: Arc<Mutex<Vec<Value>>>,
    /// The headers of each call.
    pub(crate) headers: Arc<Mutex<Vec<http::HeaderMap>>>,
}

impl FakeWebhookServer {
    /// Starts a server that responds with `script`.
    pub(crate) async fn start(
        script: impl Fn(&str, &Value) -> Option<Value> + Send + Sync + 'static,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path().join("pki"), Clock::system().now()).unwrap();
        let address = Ipv4Addr::LOCALHOST;
        let identity = pki.server("webhook", "webhook", &["localhost"], &[address.into()]).unwrap();
        let tls = tokio_rustls::TlsAcceptor::from(tls_config(&identity, pki.ca_pem()).unwrap());
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let calls: Arc<Mutex<Vec<_>>> = Arc::default();
        let script: Arc<FakeWebhookHandler> = Arc::new(script);
        let seen = Arc::clone(&calls);
        let bodies = Arc::<Mutex<Vec<Value>>>::default();
        let sent = Arc::clone(&bodies);
        let headers = Arc::<Mutex<Vec<http::HeaderMap>>>::default();
        let heads = Arc::clone(&headers);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                let seen = Arc::clone(&seen);
                let script = Arc::clone(&script);
                let sent = Arc::clone(&sent);
                let heads = Arc::clone(&heads);
                tokio::spawn(async move {
                    let Ok(stream) = tls.accept(stream).await else { return };
                    let answer = service_fn(|request: Request<_>| {
                        heads.lock().unwrap().push(request.headers().clone());
                        handle_request(request, (&seen, &sent), &*script)
                    });
                    let _ = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), answer)
                        .await;
                });
            }
        });
        Self { port, ca: STANDARD.encode(pki.ca_pem()), calls, bodies, headers }
    }

    /// Returns the configuration of a webhook at `path` for ConfigMap creates and updates. `more` overrides
    /// its fields.
    pub(crate) fn webhook(&self, path: &str, more: Value) -> Value {
        let mut webhook = json!({
            "name": format!("{path}.example.com"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://127.0.0.1:{}/{path}", self.port), "caBundle": self.ca},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE", "UPDATE"]}],
        });
        for (key, value) in more.as_object().unwrap() {
            webhook[key] = value.clone();
        }
        webhook
    }

    /// Returns the number of calls to a path.
    pub(crate) fn count(&self, path: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|(at, _)| at == path).count()
    }
}

async fn handle_request(
    request: Request<hyper::body::Incoming>,
    (seen, sent): (&Mutex<RecordedWebhookCalls>, &Mutex<Vec<Value>>),
    script: &FakeWebhookHandler,
) -> Result<Response<Full<Bytes>>, std::convert::Infallible> {
    let path = request.uri().path().trim_start_matches('/').to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let review: Value = serde_json::from_slice(&body).unwrap();
    seen.lock().unwrap().push((path.clone(), review["request"].clone()));
    sent.lock().unwrap().push(review.clone());
    let Some(mut response) = script(&path, &review["request"]) else { std::future::pending().await };
    if let Some(location) = response.get("location").and_then(Value::as_str) {
        let status = if response["keepsMethod"] == true { 307 } else { 302 };
        let moved = Response::builder().status(status).header("location", location);
        return Ok(moved.body(Full::default()).unwrap());
    }
    response["uid"] = review["request"]["uid"].clone();
    let (kind, group) = match review["request"].get("desiredAPIVersion") {
        Some(_) => ("ConversionReview", "apiextensions.k8s.io"),
        None => ("AdmissionReview", "admission.k8s.io"),
    };
    let review = json!({"kind": kind, "apiVersion": format!("{group}/v1"), "response": response});
    Ok(Response::new(Full::new(review.to_string().into())))
}

/// Builds an admission response that allows the request with a JSON Patch.
pub(crate) fn patch_response(patch: &Value) -> Value {
    json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())})
}
