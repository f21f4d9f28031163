//! Approval and admission rules for CertificateSigningRequests.

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Request;
use http_body_util::Full;
use kube_api::auth::{self, Authorizer, Decision};
use kube_api::{ApiServer, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::raw::{TestResponse, collect};

const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// Allows everything, except that only `alice` may approve, and only for signers in the `a.b` domain.
#[derive(Debug)]
struct CsrApprovalAuthorizer;

#[async_trait]
impl Authorizer for CsrApprovalAuthorizer {
    async fn authorize(&self, request: &auth::Request) -> Decision {
        let info = &request.info;
        if info.resource != "signers" || (request.user.name == "alice" && info.name == "a.b/*") {
            return Decision::Allow(Arc::default());
        }
        Decision::NoOpinion(Arc::default())
    }
}

async fn call(server: &ApiServer, user: &str, method: &str, target: &str, body: Value) -> TestResponse {
    let request = Request::builder().method(method).uri(target).header("content-type", "application/json");
    let service = server.as_user(User::new(user, [""; 0]));
    collect(service.oneshot(request.body(Full::from(body.to_string())).unwrap()).await.unwrap()).await
}

fn request(organization: &str, signer: &str) -> Value {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::OrganizationName, organization);
    let request = parameters.serialize_request(&key).unwrap().pem().unwrap();
    let spec = json!({"request": STANDARD.encode(request), "signerName": signer, "usages": ["client auth"]});
    json!({"metadata": {"name": "r"}, "spec": spec})
}

#[tokio::test]
async fn csr_approval_needs_permission_on_signer() {
    let server = ApiServer::builder(Arc::new(MemoryStore::new()))
        .authorizer(Arc::new(CsrApprovalAuthorizer))
        .build()
        .await
        .unwrap();
    call(&server, "bob", "POST", CSRS, request("o", "a.b/c")).await.ok();
    let approval = format!("{CSRS}/r/approval");
    let mut object = call(&server, "bob", "GET", &approval, Value::Null).await.ok();
    object["status"]["conditions"] =
        json!([{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]);
    object["spec"]["signerName"] = "x.y/z".into();
    let (code, _, message) = call(&server, "bob", "PUT", &approval, object.clone()).await.status();
    assert_eq!(code, 403);
    assert!(
        message.ends_with("user not permitted to approve requests with signerName \"a.b/c\""),
        "{message}"
    );
    let approved = call(&server, "alice", "PUT", &approval, object.clone()).await.ok();
    let condition = &approved["status"]["conditions"][0];
    assert!(
        condition["lastUpdateTime"].is_string() && condition["lastTransitionTime"].is_string(),
        "{condition}"
    );
    assert_eq!(approved["spec"]["signerName"], "a.b/c");

    // An approval cannot be removed, and the `status` subresource cannot approve or deny.
    object["metadata"]["resourceVersion"] = Value::Null;
    object["status"]["conditions"] = json!([]);
    let (code, _, message) = call(&server, "alice", "PUT", &approval, object.clone()).await.status();
    assert_eq!(code, 422);
    assert!(message.contains("updates may not remove a condition of type \"Approved\""), "{message}");
    object["status"]["conditions"] = json!([{"type": "Denied", "status": "True"}]);
    let (code, _, message) =
        call(&server, "alice", "PUT", &format!("{CSRS}/r/status"), object).await.status();
    assert_eq!(code, 422);
    assert!(message.contains("updates may not add a condition of type \"Denied\""), "{message}");
}

#[tokio::test]
async fn csr_for_system_masters_group_is_rejected() {
    let server = ApiServer::builder(Arc::new(MemoryStore::new()))
        .authorizer(Arc::new(CsrApprovalAuthorizer))
        .build()
        .await
        .unwrap();
    let csr = request("system:masters", "kubernetes.io/kube-apiserver-client");
    let (code, _, message) = call(&server, "bob", "POST", CSRS, csr).await.status();
    assert_eq!(code, 403);
    assert!(message.ends_with(
        "use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed"
    ));
}
