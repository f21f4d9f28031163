//! Checks that credentials never reach the logs.

use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex};

use kube_api::auth::{Authentication, StaticTokens};
use kube_api::{ApiServer, Config, User};
use kube_store::MemoryStore;
use serde_json::json;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::{ACCOUNTS, token_review_status, whoami};
use crate::raw::AdminFixture;

/// A tracing subscriber that captures all output at every level.
#[derive(Clone, Default)]
struct LogCapture(Arc<Mutex<String>>);

impl Visit for &LogCapture {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        writeln!(self.0.lock().unwrap(), "{field}={value:?}").unwrap();
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        span.record(&mut &*self);
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        values.record(&mut &*self);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        event.record(&mut &*self);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[tokio::test]
async fn security_credentials_are_never_logged() {
    let log = LogCapture::default();
    // With a single subscriber, the first thread to reach a callsite decides for all threads whether it is enabled.
    let _second = tracing::Dispatch::new(LogCapture::default());
    let _logging = tracing::subscriber::set_default(log.clone());
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    let mut authentication = Authentication::default();
    authentication.bootstrap_tokens = true;
    authentication.tokens.push(Arc::new(StaticTokens::from_csv("known-s3cret,ann,1").unwrap()));
    let config = Config { service_account_key: Some(key), ..Config::default() };
    let server =
        ApiServer::builder(Arc::new(MemoryStore::new())).config(config).authentication(authentication);
    let server = server.build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let response = admin.post(&format!("{ACCOUNTS}/default/token"), request).await.ok();
    let token = response["status"]["token"].as_str().unwrap();
    let data = json!({"token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "no"});
    let secret = json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token", "stringData": data});
    admin.post("/api/v1/namespaces/kube-system/secrets", secret).await.ok();
    let (head, signature) = token.rsplit_once('.').unwrap();
    let forged = format!("{head}x.{signature}");
    for (presented, code) in [
        ("known-s3cret", 201),
        ("wrong-s3cret", 401),
        (token, 201),
        (&forged, 401),
        ("abcdef.0123456789abcdef", 401),
    ] {
        assert_eq!(whoami(&admin.server, presented).await.code, code, "{presented}");
        token_review_status(&admin.server, presented, &[]).await;
    }
    let logged = log.0.lock().unwrap().clone();
    assert!(logged.contains("bearer token authentication failed"), "{logged}");
    for secret in ["s3cret", head, signature, "0123456789abcdef", "MDEyMzQ1Njc4OWFiY2RlZg"] {
        assert!(!logged.contains(secret), "{secret}");
    }
}
