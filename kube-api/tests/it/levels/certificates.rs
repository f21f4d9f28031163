//! ClusterTrustBundles and PodCertificateRequests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube_api::Level::V1_37;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use super::{PODS, named, refused, server};
use crate::rights::{admin, caller, grant};

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const SIGNER: &str = "example.com/pods";

/// One that is valid for two hours from `start`.
fn certificate(key: &KeyPair, is_ca: IsCa, start: i64) -> String {
    let mut params = CertificateParams::default();
    let at = |seconds: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds.unsigned_abs())
    };
    (params.is_ca, params.not_before, params.not_after) = (is_ca, at(start), at(start + 7200));
    params.self_signed(key).unwrap().pem()
}

#[tokio::test]
async fn a_bundle_holds_cas_under_the_name_of_its_signer() {
    let (server, key) = (server(V1_37).await, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let ca = certificate(&key, IsCa::Ca(BasicConstraints::Unconstrained), 0);
    let admin = admin(&server);
    let post = async |name: &str, pem: &str| {
        admin.send("POST", BUNDLES, named(name, json!({"signerName": SIGNER, "trustBundle": pem}))).await
    };
    refused(&post("a", &ca).await, 422, "must be named with prefix example.com:pods:");
    for (pem, why) in [
        (String::new(), "at least one"),
        (ca.repeat(2), "duplicate"),
        (certificate(&key, IsCa::NoCa, 0), "CA bit"),
        (key.serialize_pem(), "bad block type"),
    ] {
        refused(&post("example.com:pods:a", &pem).await, 422, why);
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

/// What the kubelet of node `n` sends for a pod that it runs.
async fn request(server: &kube_api::ApiServer, key: &KeyPair) -> Value {
    let source = json!({"podCertificate": {"signerName": SIGNER, "keyType": "ECDSAP256", "credentialBundlePath": "a"}});
    let pod = json!({"nodeName": "n", "serviceAccountName": "s", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "projected": {"sources": [source]}}]});
    let stub = STANDARD.encode(CertificateParams::default().serialize_request(key).unwrap().der());
    let mut spec = json!({"signerName": SIGNER, "stubPKCS10Request": stub});
    for (what, path, object) in [
        ("node", "/api/v1/nodes", named("n", json!({}))),
        ("serviceAccount", "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "s"}})),
        ("pod", PODS, named("p", pod)),
    ] {
        let made = admin(server).send("POST", path, object).await.ok();
        spec[format!("{what}Name")] = made["metadata"]["name"].clone();
        spec[format!("{what}UID")] = made["metadata"]["uid"].clone();
    }
    named("r", spec)
}

#[tokio::test]
async fn a_node_asks_for_what_its_own_pods_mount() {
    let server = server(V1_37).await;
    let request = request(&server, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).await;
    let node = |name| caller(&server, name, &["system:nodes"]);
    refused(
        &node("system:node:m").send("POST", REQUESTS, request.clone()).await,
        403,
        "not the requesting node",
    );
    let mut forged = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().unwrap()).unwrap();
    *forged.last_mut().unwrap() ^= 1;
    for (field, value, code, why) in [
        ("signerName", json!("example.com/other"), 403, "does not mount"),
        ("serviceAccountName", json!("other"), 403, "differs"),
        ("podUID", json!("other"), 500, "not found"),
        ("stubPKCS10Request", json!(STANDARD.encode(forged)), 422, "invalid signature"),
        ("maxExpirationSeconds", json!(60), 422, "range"),
    ] {
        let mut wrong = request.clone();
        wrong["spec"][field] = value;
        refused(&node("system:node:n").send("POST", REQUESTS, wrong).await, code, why);
    }
    let made = node("system:node:n").send("POST", REQUESTS, request).await.ok();
    assert_eq!(made["spec"]["maxExpirationSeconds"], 86400);
    node("system:node:n").until(200, "GET", &format!("{REQUESTS}/r"), Value::Null).await;
    node("system:node:n").get(&format!("{REQUESTS}?fieldSelector=spec.nodeName=n")).await.ok();
    assert_eq!(node("system:node:m").get(&format!("{REQUESTS}/r")).await.code, 403);
    assert_eq!(node("system:node:n").get(REQUESTS).await.code, 403);
}

#[tokio::test]
async fn a_signer_answers_once_with_a_certificate_for_the_key() {
    let (server, key) = (server(V1_37).await, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    admin(&server).send("POST", REQUESTS, request(&server, &key).await).await.ok();
    let issued = |key: &KeyPair, start: i64| {
        let at = |seconds| Timestamp::from_second(start + seconds).unwrap().to_string();
        let conditions =
            json!([{"type": "Issued", "status": "True", "reason": "Signed", "lastTransitionTime": at(0)}]);
        json!({"status": {"conditions": conditions, "certificateChain": certificate(key, IsCa::NoCa, start),
            "notBefore": at(0), "beginRefreshAt": at(3600), "notAfter": at(7200)}})
    };
    let rules = json!([{"verbs": ["patch"], "apiGroups": ["certificates.k8s.io"], "resources": ["podcertificaterequests/status"]}]);
    grant(&server, "other", rules).await;
    let (admin, status, now) = (admin(&server), format!("{REQUESTS}/r/status"), Timestamp::now().as_second());
    refused(
        &caller(&server, "other", &[]).send("PATCH", &status, issued(&key, now)).await,
        422,
        "not permitted",
    );
    refused(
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
    refused(&admin.send("PATCH", &status, issued(&key, now - 3600)).await, 422, "within 5 minutes");
    admin.send("PATCH", &status, issued(&key, now)).await.ok();
    refused(&admin.send("PATCH", &status, issued(&key, now + 1)).await, 422, "immutable after");
}
