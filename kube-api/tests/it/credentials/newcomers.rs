//! Machines that are no nodes yet, people from a list, and those who show nothing.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::auth::{Anonymous, Authentication, StaticTokens};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;

use super::{reviewed, send, user, whoami};
use crate::raw::{Admin, Answer};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const TOKEN: &str = "abcdef.0123456789abcdef";

async fn start(authentication: Authentication) -> Admin {
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication);
    let server = server.authorization([Node, Rbac]).build().await.unwrap();
    Admin { service: server.as_user(User::admin()), server }
}

/// Asks who the bearer is until the answer has this code: Secrets count a moment after they were written.
async fn until(admin: &Admin, code: u16) -> Answer {
    let deadline = Deadline::start();
    loop {
        let answer = whoami(&admin.server, TOKEN).await;
        if answer.code == code {
            return answer;
        }
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

fn request() -> Value {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::OrganizationName, "system:nodes");
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "system:node:new");
    let request = STANDARD.encode(parameters.serialize_request(&key).unwrap().pem().unwrap());
    let usages = ["digital signature", "client auth"];
    let signer = "kubernetes.io/kube-apiserver-client-kubelet";
    json!({"metadata": {"name": "new"}, "spec": {"request": request, "signerName": signer, "usages": usages}})
}

#[tokio::test]
async fn security_32_a_new_node_asks_for_a_certificate_and_does_not_approve_it() {
    let mut authentication = Authentication::default();
    authentication.bootstrap_tokens = true;
    let admin = start(authentication).await;
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:node-bootstrapper"});
    let group =
        json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:bootstrappers:x"});
    let binding = json!({"metadata": {"name": "bootstrap"}, "roleRef": role, "subjects": [group]});
    admin.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await.ok();
    assert_eq!(whoami(&admin.server, TOKEN).await.code, 401);
    let data = json!({
        "token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "true",
        "auth-extra-groups": "system:bootstrappers:x",
    });
    let secret = json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token", "stringData": data});
    admin.post(SECRETS, secret).await.ok();
    let (name, groups) = user(&until(&admin, 201).await);
    assert_eq!(name, "system:bootstrap:abcdef");
    assert_eq!(groups, ["system:bootstrappers", "system:bootstrappers:x", "system:authenticated"]);

    let call =
        async |method: &str, target: &str, body| send(&admin.server, TOKEN, method, target, body).await;
    let deadline = Deadline::start();
    let mut made = loop {
        let answer = call("POST", REQUESTS, request()).await;
        if answer.code != 403 {
            break answer.ok();
        }
        deadline.sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(made["spec"]["username"], name);
    made["status"]["conditions"] =
        json!([{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]);
    assert_eq!(call("PUT", &format!("{REQUESTS}/new/approval"), made).await.code, 403);
    assert_eq!(call("GET", SECRETS, Value::Null).await.code, 403);
    admin.delete(&format!("{SECRETS}/bootstrap-token-abcdef")).await.ok();
    until(&admin, 401).await;
}

#[tokio::test]
async fn a_list_says_whose_some_tokens_are() {
    let mut authentication = Authentication::default();
    let tokens = StaticTokens::from_csv("s3cr3t,ann,1,\"people,editors\"").unwrap();
    authentication.tokens.push(Arc::new(tokens));
    let admin = start(authentication).await;
    let expected = ["people", "editors", "system:authenticated"].map(str::to_owned).to_vec();
    assert_eq!(user(&whoami(&admin.server, "s3cr3t").await), ("ann".to_owned(), expected));
    assert_eq!(whoami(&admin.server, "s3cr3").await.code, 401);
    let issuer = "https://kubernetes.default.svc.cluster.local";
    let status = reviewed(&admin.server, "s3cr3t", &[issuer, "other"]).await;
    assert_eq!((&status["user"]["uid"], &status["audiences"]), (&json!("1"), &json!([issuer])));
    assert_eq!(reviewed(&admin.server, "s3cr3t", &["other"]).await.get("authenticated"), None);
    assert_eq!(reviewed(&admin.server, "x", &[]).await["error"], "invalid bearer token");
}

#[tokio::test]
async fn who_shows_nothing_gets_as_far_as_the_server_lets_them() {
    let health = Anonymous::Paths(vec!["/readyz".to_owned()]);
    for (anonymous, readyz, version) in
        [(Anonymous::Everywhere, 200, 200), (health, 200, 401), (Anonymous::Nowhere, 401, 401)]
    {
        let mut authentication = Authentication::default();
        authentication.anonymous = anonymous.clone();
        let server = start(authentication).await.server;
        let get = async |path: &str| send(&server, "", "GET", path, Value::Null).await.code;
        assert_eq!((get("/readyz").await, get("/version").await), (readyz, version), "{anonymous:?}");
    }
}
