//! Tests of ClusterTrustBundle and pod certificate projections.

use std::time::Duration;

use k8s_openapi::ByteString;
use rcgen::{CertificateSigningRequestParams, KeyPair, PublicKeyData};

use super::*;
use crate::storage::volumes::trust_bundle::pem;

fn certificate(content: &str) -> String {
    pem("CERTIFICATE", content.as_bytes())
}

fn pod_with_projection(source: Value) -> Pod {
    let mut pod = pod("p", json!([{"name": "v", "projected": {"sources": [source]}}]));
    pod.spec.get_or_insert_default().node_name = Some("n1".to_owned());
    pod
}

#[tokio::test]
async fn cluster_trust_bundles_are_selected_and_merged() {
    let node = VolumeFixture::new();
    let [a, b, c] = ["a", "b", "c"].map(certificate);
    for (name, signer, live, text) in [
        ("one", "x.io/s", "yes", format!("a comment\n{b}{a}")),
        ("two", "x.io/s", "yes", b.clone()),
        ("old", "x.io/s", "no", c.clone()),
        ("alien", "y.io/s", "yes", c.clone()),
    ] {
        let spec = json!({"signerName": signer, "trustBundle": text});
        node.api.put(
            "clustertrustbundles",
            json!({"metadata": {"name": name, "labels": {"live": live}}, "spec": spec}),
        );
    }
    let volumes = node.volumes(Vec::new());
    for (mut source, expected) in [
        (json!({"name": "old"}), Some(c.clone())),
        (
            json!({"signerName": "x.io/s", "labelSelector": {"matchLabels": {"live": "yes"}}}),
            Some(format!("{a}{b}")),
        ),
        (json!({"signerName": "x.io/s", "labelSelector": {}}), Some(format!("{a}{b}{c}"))),
        (json!({"signerName": "x.io/s"}), None),
        (json!({"name": "none"}), None),
        (json!({"name": "none", "optional": true}), Some(String::new())),
    ] {
        source["path"] = "ca.pem".into();
        let mounted = mount(&volumes, &pod_with_projection(json!({"clusterTrustBundle": source}))).await;
        assert_eq!(mounted.ok().and_then(|mounted| read(&mounted, "v", "ca.pem")), expected, "{source}");
    }
}

impl VolumeFixture {
    fn with_identities() -> Self {
        let node = Self::new();
        node.api.put("nodes", json!({"metadata": {"name": "n1", "uid": "node"}}));
        node.api.put(
            "serviceaccounts",
            json!({"metadata": {"name": "default", "namespace": "default", "uid": "sa"}}),
        );
        node
    }

    /// Acts as the signer for the pending PodCertificateRequest, and returns its spec.
    fn sign(&self, condition: &str, chain: &str) -> Value {
        let mut pending = self.api.all("podcertificaterequests");
        pending.retain(|request| request["status"].is_null());
        let [request] = &mut pending[..] else { panic!("{pending:?}") };
        request["status"] = json!({"conditions": [{"type": condition, "reason": "Because"}],
            "certificateChain": certificate(chain), "beginRefreshAt": self.clock.now() + Duration::from_secs(3000)});
        self.api.put("podcertificaterequests", request.clone())["spec"].take()
    }
}

fn pod_with_certificate(key_type: &str) -> Pod {
    pod_with_projection(json!({"podCertificate": {"signerName": "x.io/s", "keyType": key_type,
        "credentialBundlePath": "both", "keyPath": "key", "certificateChainPath": "chain"}}))
}

#[tokio::test(start_paused = true)]
async fn pod_certificate_is_awaited_and_renewed() {
    for key_type in ["ECDSAP256", "ECDSAP384", "ED25519"] {
        let node = VolumeFixture::with_identities();
        let volumes = node.volumes(Vec::new());
        let pod = pod_with_certificate(key_type);
        let files = async || {
            let mounted = mount(&volumes, &pod).await.unwrap();
            ["both", "key", "chain"].map(|file| read(&mounted, "v", file).unwrap())
        };
        for _ in 0..2 {
            assert!(mount(&volumes, &pod).await.unwrap_err().to_string().contains("not issued yet"));
        }
        let spec = node.sign("Issued", "first");
        assert_eq!([&spec["podUID"], &spec["nodeUID"], &spec["serviceAccountUID"]], ["uid-p", "node", "sa"]);
        let [both, key, chain] = files().await;
        assert_eq!((both, chain), (key.clone() + &certificate("first"), certificate("first")));
        let ByteString(stub) = serde_json::from_value(spec["stubPKCS10Request"].clone()).unwrap();
        let stub = CertificateSigningRequestParams::from_der(&stub.into()).unwrap();
        assert_eq!(stub.public_key.der_bytes(), KeyPair::from_pem(&key).unwrap().der_bytes());
        tokio::time::sleep(Duration::from_secs(3001)).await;
        assert_eq!(files().await[1], key, "the old one serves until there is another");
        node.sign("Issued", "second");
        let [_, new_key, chain] = files().await;
        assert!(new_key != key && chain == certificate("second"));
        volumes.unmount("uid-p").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn pod_certificate_errors_report_denial_and_unsupported_key_type() {
    let node = VolumeFixture::with_identities();
    let volumes = node.volumes(Vec::new());
    let error =
        async |key_type| mount(&volumes, &pod_with_certificate(key_type)).await.unwrap_err().to_string();
    assert!(error("RSA1024").await.contains("keyType RSA1024 is not supported"));
    error("ED25519").await;
    node.sign("Denied", "");
    for _ in 0..2 {
        assert!(error("ED25519").await.contains("is Denied: reason=\"Because\""));
    }
    assert_eq!(node.api.all("podcertificaterequests").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn pod_certificate_key_is_reused_after_failed_request() {
    let node = VolumeFixture::with_identities();
    let volumes = node.volumes(Vec::new());
    let mut pod = pod_with_certificate("ED25519");
    pod.spec.get_or_insert_default().service_account_name = Some("missing".to_owned());
    mount(&volumes, &pod).await.unwrap_err();
    // Generating a key of this type would fail.
    mount(&volumes, &pod_with_certificate("RSA1024")).await.unwrap_err();
    assert_eq!(node.api.all("podcertificaterequests").len(), 1);
}
