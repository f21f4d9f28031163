//! ClusterTrustBundles and PodCertificateRequests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube_api::Level::V1_37;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use super::{PODS, assert_rejected, object_with_spec, server};
use crate::authorization::{admin, caller, grant};

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const SIGNER: &str = "example.com/pods";

/// Creates a self-signed certificate that is valid for two hours from `start`.
fn certificate(key: &KeyPair, is_ca: IsCa, start: i64) -> String {
    let mut params = CertificateParams::default();
    let at = |seconds: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds.unsigned_abs())
    };
    params.is_ca = is_ca;
    params.not_before = at(start);
    params.not_after = at(start + 7200);
    params.self_signed(key).unwrap().pem()
}

#[tokio::test]
async fn cluster_trust_bundle_requires_cas_and_signer_name_prefix() {
    let server = server(V1_37).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let ca = certificate(&key, IsCa::Ca(BasicConstraints::Unconstrained), 0);
    let admin = admin(&server);
    let post = async |name: &str, pem: &str| {
        admin
            .send("POST", BUNDLES, object_with_spec(name, json!({"signerName": SIGNER, "trustBundle": pem})))
            .await
    };
    assert_rejected(&post("a", &ca).await, 422, "must be named with prefix example.com:pods:");
    for (pem, message) in [
        (String::new(), "at least one"),
        (ca.repeat(2), "duplicate"),
        (certificate(&key, IsCa::NoCa, 0), "CA bit"),
        (key.serialize_pem(), "bad block type"),
    ] {
        assert_rejected(&post("example.com:pods:a", &pem).await, 422, message);
    }
    post("example.com:pods:a", &ca).await.ok();
    for (user, group) in
        [("system:node:n", "system:nodes"), ("system:serviceaccount:a:b", "system:serviceaccounts")]
    {
        let listed = caller(&server, user, &[group])
            .get(&format!("{BUNDLES}?fieldSelector=spec.signerName={SIGNER}"))
            .await;
        assert_eq!(listed.ok()["items"][0]["spec"]["trustBundle"], ca);
    }
}

/// Creates a pod on node `n` and returns the PodCertificateRequest that its kubelet would send.
async fn pod_certificate_request(server: &kube_api::ApiServer, key: &KeyPair) -> Value {
    let source = json!({"podCertificate": {"signerName": SIGNER, "keyType": "ECDSAP256", "credentialBundlePath": "a"}});
    let pod = json!({"nodeName": "n", "serviceAccountName": "s", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "projected": {"sources": [source]}}]});
    let stub = STANDARD.encode(CertificateParams::default().serialize_request(key).unwrap().der());
    let mut spec = json!({"signerName": SIGNER, "stubPKCS10Request": stub});
    for (prefix, path, object) in [
        ("node", "/api/v1/nodes", object_with_spec("n", json!({}))),
        ("serviceAccount", "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "s"}})),
        ("pod", PODS, object_with_spec("p", pod)),
    ] {
        let created = admin(server).send("POST", path, object).await.ok();
        spec[format!("{prefix}Name")] = created["metadata"]["name"].clone();
        spec[format!("{prefix}UID")] = created["metadata"]["uid"].clone();
    }
    object_with_spec("r", spec)
}

#[tokio::test]
async fn node_may_request_pod_certificates_only_for_own_pods() {
    let server = server(V1_37).await;
    let request =
        pod_certificate_request(&server, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .await;
    let node = |name| caller(&server, name, &["system:nodes"]);
    assert_rejected(
        &node("system:node:m").send("POST", REQUESTS, request.clone()).await,
        403,
        "not the requesting node",
    );
    let mut forged = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().unwrap()).unwrap();
    *forged.last_mut().unwrap() ^= 1;
    for (field, value, code, message) in [
        ("signerName", json!("example.com/other"), 403, "does not mount"),
        ("serviceAccountName", json!("other"), 403, "differs"),
        ("podUID", json!("other"), 500, "not found"),
        ("stubPKCS10Request", json!(STANDARD.encode(forged)), 422, "invalid signature"),
        ("maxExpirationSeconds", json!(60), 422, "range"),
    ] {
        let mut wrong = request.clone();
        wrong["spec"][field] = value;
        assert_rejected(&node("system:node:n").send("POST", REQUESTS, wrong).await, code, message);
    }
    let created = node("system:node:n").send("POST", REQUESTS, request).await.ok();
    assert_eq!(created["spec"]["maxExpirationSeconds"], 86400);
    node("system:node:n").send_until(200, "GET", &format!("{REQUESTS}/r"), Value::Null).await;
    node("system:node:n").get(&format!("{REQUESTS}?fieldSelector=spec.nodeName=n")).await.ok();
    assert_eq!(node("system:node:m").get(&format!("{REQUESTS}/r")).await.code, 403);
    assert_eq!(node("system:node:n").get(REQUESTS).await.code, 403);
}

#[tokio::test]
async fn pod_certificate_is_issued_once_for_requested_key() {
    let server = server(V1_37).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    admin(&server).send("POST", REQUESTS, pod_certificate_request(&server, &key).await).await.ok();
    let issued = |key: &KeyPair, start: i64| {
        let at = |seconds| Timestamp::from_second(start + seconds).unwrap().to_string();
        let conditions =
            json!([{"type": "Issued", "status": "True", "reason": "Signed", "lastTransitionTime": at(0)}]);
        json!({"status": {"conditions": conditions, "certificateChain": certificate(key, IsCa::NoCa, start),
            "notBefore": at(0), "beginRefreshAt": at(3600), "notAfter": at(7200)}})
    };
    let rules = json!([{"verbs": ["patch"], "apiGroups": ["certificates.k8s.io"], "resources": ["podcertificaterequests/status"]}]);
    grant(&server, "other", rules).await;
    let admin = admin(&server);
    let status = format!("{REQUESTS}/r/status");
    let now = Timestamp::now().as_second();
    assert_rejected(
        &caller(&server, "other", &[]).send("PATCH", &status, issued(&key, now)).await,
        422,
        "not permitted",
    );
    assert_rejected(
        &admin
            .send(
                "PATCH",
                &status,
                issued(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), now),
            )
            .await,
        422,
        "public key",
    );
    assert_rejected(&admin.send("PATCH", &status, issued(&key, now - 3600)).await, 422, "within 5 minutes");
    admin.send("PATCH", &status, issued(&key, now)).await.ok();
    assert_rejected(&admin.send("PATCH", &status, issued(&key, now + 1)).await, 422, "immutable after");
}
