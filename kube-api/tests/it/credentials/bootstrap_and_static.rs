//! Bootstrap tokens, static tokens and anonymous requests.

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

use super::{name_and_groups, send, token_review_status, whoami};
use crate::raw::{AdminFixture, TestResponse};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const TOKEN: &str = "abcdef.0123456789abcdef";

async fn start(authentication: Authentication) -> AdminFixture {
    let server = ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication);
    let server = server.authorization([Node, Rbac]).build().await.unwrap();
    AdminFixture { service: server.as_user(User::admin()), server }
}

/// Polls `whoami` with the bootstrap token until it returns this code, since Secret changes take effect
/// asynchronously.
async fn wait_for_whoami(admin: &AdminFixture, code: u16) -> TestResponse {
    let deadline = Deadline::start();
    loop {
        let response = whoami(&admin.server, TOKEN).await;
        if response.code == code {
            return response;
        }
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

fn node_csr() -> Value {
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
async fn security_bootstrap_token_can_create_but_not_approve_csr() {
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
    let (name, groups) = name_and_groups(&wait_for_whoami(&admin, 201).await);
    assert_eq!(name, "system:bootstrap:abcdef");
    assert_eq!(groups, ["system:bootstrappers", "system:bootstrappers:x", "system:authenticated"]);

    let call =
        async |method: &str, target: &str, body| send(&admin.server, TOKEN, method, target, body).await;
    let deadline = Deadline::start();
    let mut created = loop {
        let response = call("POST", CSRS, node_csr()).await;
        if response.code != 403 {
            break response.ok();
        }
        deadline.sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(created["spec"]["username"], name);
    created["status"]["conditions"] =
        json!([{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]);
    assert_eq!(call("PUT", &format!("{CSRS}/new/approval"), created).await.code, 403);
    assert_eq!(call("GET", SECRETS, Value::Null).await.code, 403);
    admin.delete(&format!("{SECRETS}/bootstrap-token-abcdef")).await.ok();
    wait_for_whoami(&admin, 401).await;
}

#[tokio::test]
async fn static_token_file_authenticates_listed_users() {
    let mut authentication = Authentication::default();
    let tokens = StaticTokens::from_csv("s3cr3t,ann,1,\"people,editors\"").unwrap();
    authentication.tokens.push(Arc::new(tokens));
    let admin = start(authentication).await;
    let expected = ["people", "editors", "system:authenticated"].map(str::to_owned).to_vec();
    assert_eq!(name_and_groups(&whoami(&admin.server, "s3cr3t").await), ("ann".to_owned(), expected));
    assert_eq!(whoami(&admin.server, "s3cr3").await.code, 401);
    let issuer = "https://kubernetes.default.svc.cluster.local";
    let status = token_review_status(&admin.server, "s3cr3t", &[issuer, "other"]).await;
    assert_eq!((&status["user"]["uid"], &status["audiences"]), (&json!("1"), &json!([issuer])));
    assert_eq!(token_review_status(&admin.server, "s3cr3t", &["other"]).await.get("authenticated"), None);
    assert_eq!(token_review_status(&admin.server, "x", &[]).await["error"], "invalid bearer token");
}

#[tokio::test]
async fn anonymous_auth_applies_only_to_configured_paths() {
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
