//! Tests of scheduler extenders over TLS, with real handshakes and certificates from a test CA.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{ClientCertificate, ServeConfig, serve, tls_config};
use kube_sched::framework::Registry;
use kube_sched::{Config, Extender, Settings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::api::FakeApi;
use crate::{node, pod, run_with, written};

/// An extender that filters every pod to `n1` and records each client certificate's common name.
struct TlsExtender {
    address: SocketAddr,
    client_names: Arc<Mutex<Vec<Option<String>>>>,
    shutdown: CancellationToken,
}

impl Drop for TlsExtender {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

fn new_ca(dir: &tempfile::TempDir, name: &str) -> Pki {
    Pki::open(dir.path().join(name), jiff::Timestamp::now()).expect("an authority")
}

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

/// Starts an extender with a serving certificate from the CA `server`, which it also trusts for client
/// certificates.
async fn start_extender(server: &Pki) -> TlsExtender {
    let ip = IpAddr::from([127, 0, 0, 1]);
    let identity = server.server("extender", "extender", &["extender.test"], &[ip]).expect("an identity");
    let tls = tls_config(&identity, server.ca_pem()).expect("it fits together");
    let listener = tokio::net::TcpListener::bind((ip, 0)).await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let shutdown = CancellationToken::new();
    let client_names = Arc::<Mutex<Vec<_>>>::default();
    let log = Arc::clone(&client_names);
    let service = tower::service_fn(move |request: Request<Incoming>| {
        let client_cert = request.extensions().get::<ClientCertificate>();
        log.lock().push(client_cert.map(|certificate| certificate.common_name.clone()));
        async { Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(r#"{"NodeNames":["n1"]}"#)))) }
    });
    tokio::spawn(serve(listener, tls, service, ServeConfig::default(), shutdown.clone()));
    TlsExtender { address, client_names, shutdown }
}

/// Schedules a pod with the extender at `url` and the `tlsConfig` in `tls`. Waits for a POST to the API path
/// `done`, and returns the bodies posted there.
async fn schedule(url: &str, tls: Value, done: &str) -> (FakeApi, Vec<Value>) {
    let document = json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "extenders": [{"urlPrefix": url, "filterVerb": "filter", "nodeCacheCapable": true, "enableHTTPS": true, "tlsConfig": tls}]});
    let settings = Settings::from_yaml(&document.to_string(), &Registry::default()).expect("valid");
    let mut config: Config = settings.scheduler;
    for extender in settings.extenders {
        config.extenders.push(Extender::connect(extender).await.expect("a client"));
    }
    let api = FakeApi::new(vec![node("n1", "4"), node("n2", "4")], vec![pod("p", "1", "default-scheduler")]);
    run_with(config, &api, |api| !written(api, "POST", done).is_empty()).await;
    let found = written(&api, "POST", done);
    (api, found)
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

#[tokio::test]
async fn extender_with_trusted_ca_is_called() {
    let dir = temp_dir();
    let trusted_ca = new_ca(&dir, "ours");
    let extender = start_extender(&trusted_ca).await;
    let url = format!("https://{}", extender.address);
    let (_, bound) = schedule(&url, json!({"caData": base64(trusted_ca.ca_pem())}), "/binding").await;
    assert_eq!(bound[0]["target"]["name"], "n1");
    assert_eq!(*extender.client_names.lock(), [None], "no certificate was shown");
}

#[tokio::test]
async fn extender_with_untrusted_ca_is_not_called() {
    let dir = temp_dir();
    let trusted_ca = new_ca(&dir, "ours");
    let untrusted_ca = new_ca(&dir, "theirs");
    let extender = start_extender(&untrusted_ca).await;
    let url = format!("https://{}", extender.address);
    let (api, events) = schedule(&url, json!({"caData": base64(trusted_ca.ca_pem())}), "/events").await;
    assert_eq!(events[0]["reason"], "FailedScheduling", "{}", events[0]);
    assert!(written(&api, "POST", "/binding").is_empty());
    assert!(extender.client_names.lock().is_empty(), "the handshake failed");
    // `insecure` skips certificate verification.
    let (_, bound) = schedule(&url, json!({"insecure": true}), "/binding").await;
    assert_eq!(bound[0]["target"]["name"], "n1");
}

#[tokio::test]
async fn extender_server_name_must_match_certificate() {
    let dir = temp_dir();
    let trusted_ca = new_ca(&dir, "ours");
    let extender = start_extender(&trusted_ca).await;
    let url = format!("https://{}", extender.address);
    let trust = |name: &str| json!({"caData": base64(trusted_ca.ca_pem()), "serverName": name});
    let (_, bound) = schedule(&url, trust("extender.test"), "/binding").await;
    assert_eq!(bound[0]["target"]["name"], "n1");
    let (_, events) = schedule(&url, trust("somebody.else"), "/events").await;
    assert_eq!(events[0]["reason"], "FailedScheduling");
    assert_eq!(extender.client_names.lock().len(), 1);
}

#[tokio::test]
async fn extender_receives_scheduler_client_certificate() {
    let dir = temp_dir();
    let trusted_ca = new_ca(&dir, "ours");
    let extender = start_extender(&trusted_ca).await;
    let url = format!("https://{}", extender.address);
    let subject = Subject::new("system:kube-scheduler");
    let Identity { cert_pem, key_pem } = trusted_ca.client("scheduler", &subject).expect("an identity");
    let data = json!({"caData": base64(trusted_ca.ca_pem()), "certData": base64(&cert_pem), "keyData": base64(&key_pem)});
    schedule(&url, data, "/binding").await;
    // Repeat the test with the client certificate and key given as files instead of inline data.
    let file = |name: &str| trusted_ca.dir().join(name).display().to_string();
    let files = json!({"caFile": file("ca.crt"), "certFile": file("scheduler.crt"), "keyFile": file("scheduler.key")});
    schedule(&url, files, "/binding").await;
    let scheduler_name = Some("system:kube-scheduler".to_owned());
    assert_eq!(*extender.client_names.lock(), [scheduler_name.clone(), scheduler_name]);
}
