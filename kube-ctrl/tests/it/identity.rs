//! Service account token and CSR tests against the real API server.

use super::cluster::{ApiServerVariant, PreloadedObject, TestCluster};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::{Api, DeleteParams};
use kube_ctrl::certificates::Authority;
use kube_ctrl::{Config, ControllerManager};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

#[tokio::test(start_paused = true)]
async fn token_secret_is_populated_and_deleted_with_service_account() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["serviceaccount-token-controller"]).await;
    cluster.create::<ServiceAccount>(json!({"metadata": {"name": "bot"}})).await;
    let annotations = json!({"kubernetes.io/service-account.name": "bot"});
    let secret = json!({"metadata": {"name": "tok", "annotations": annotations}, "type": "kubernetes.io/service-account-token"});
    cluster.create::<Secret>(secret).await;
    let secrets = cluster.api::<Secret>();
    let data = || async { secrets.get("tok").await.unwrap().data.unwrap_or_default() };
    cluster.wait_until("a token", || async { data().await.contains_key("token") }).await;
    let text = |value: &ByteString| String::from_utf8(value.0.clone()).unwrap();
    let data = data().await;
    assert_eq!((text(&data["ca.crt"]), text(&data["namespace"])), ("PEM".to_owned(), "default".to_owned()));

    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": text(&data["token"])}});
    let request = http::Request::post("/apis/authentication.k8s.io/v1/tokenreviews")
        .header("content-type", "application/json")
        .body(review.to_string().into_bytes())
        .unwrap();
    let response: Value = cluster.client.request(request).await.unwrap();
    assert_eq!(response["status"]["user"]["username"], "system:serviceaccount:default:bot", "{response}");

    cluster.api::<ServiceAccount>().delete("bot", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("gone", || async { secrets.get_opt("tok").await.unwrap().is_none() }).await;
}

pub(crate) fn authority() -> Authority {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Authority::new(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
}

/// Returns a PEM-encoded certificate request for a kubelet client certificate.
pub(crate) fn node_csr_pem() -> ByteString {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, "system:node:a");
    let request = params
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap();
    ByteString(request.into_bytes())
}

/// Returns an approved CertificateSigningRequest for a kubelet client certificate.
fn approved_csr() -> PreloadedObject {
    let spec = json!({"request": node_csr_pem(), "usages": ["digital signature", "client auth"],
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet"});
    let condition = json!({"type": "Approved", "status": "True", "lastUpdateTime": "2026-01-01T00:00:00Z"});
    let metadata = json!({"name": "r", "uid": "1", "creationTimestamp": "2026-01-01T00:00:00Z"});
    let object = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": metadata,
        "spec": spec, "status": {"conditions": [condition]}});
    PreloadedObject { group: "certificates.k8s.io", plural: "certificatesigningrequests", object }
}

#[tokio::test(start_paused = true)]
async fn approved_csr_is_signed_then_cleaned_up() {
    let cluster = TestCluster::start_seeded(ApiServerVariant::Real, vec![approved_csr()], &[]).await;
    let config = Config {
        controllers: ["signing", "cleaner"]
            .map(|name| format!("certificatesigningrequest-{name}-controller"))
            .to_vec(),
        clock: cluster.clock,
        ..Config::default()
    };
    let shutdown = CancellationToken::new();
    let _stop = shutdown.clone().drop_guard();
    let manager = || ControllerManager::new(cluster.client.clone(), config.clone());
    assert!(manager().signing_for("example.com/own", authority()).is_err());
    let manager = manager().signing_for("kubernetes.io/kube-apiserver-client-kubelet", authority()).unwrap();
    tokio::spawn(manager.run(shutdown));
    let requests: Api<CertificateSigningRequest> = Api::all(cluster.client.clone());
    let signed = || async {
        let status = requests.get("r").await.unwrap().status.unwrap_or_default();
        status.certificate.is_some_and(|pem| pem.0.starts_with(b"-----BEGIN CERTIFICATE-----"))
    };
    cluster.wait_until("a certificate", signed).await;
    tokio::time::sleep(std::time::Duration::from_secs(3700)).await;
    assert!(requests.get_opt("r").await.unwrap().is_none(), "it is forgotten after an hour");
}
