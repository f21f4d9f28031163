use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_api::{ApiServer, User};
use rcgen::{BasicConstraints, CertificateParams, CertificateSigningRequestParams, IsCa, Issuer, KeyPair};
use ring::hmac;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::keeper::due;
use super::*;
use crate::{Clock, Error};

fn authority() -> (String, Issuer<'static, KeyPair>) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
}

#[test]
fn tokens_are_read_as_they_are_written() {
    let token = BootstrapToken::generate().unwrap();
    assert_eq!(format!("{}.{}", token.id(), token.secret()).parse::<BootstrapToken>().unwrap(), token);
    assert_ne!(BootstrapToken::generate().unwrap(), token);
    assert!(!format!("{token:?}").contains(token.secret()));
    for wrong in
        ["", "abcdef", "abcdef.0123456789abcde", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcdef "]
    {
        let error = wrong.parse::<BootstrapToken>().unwrap_err().to_string();
        assert!(wrong.is_empty() || !error.contains(wrong), "{error}");
    }
}

#[test]
fn hashes_are_of_the_public_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let of = |name: &str| {
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        KeyHash::of_certificate(&params.self_signed(&key).unwrap().pem()).unwrap()
    };
    // An authority whose certificate is renewed is the same one.
    assert_eq!(of("a"), of("b"));
    let text = of("a").to_string();
    assert_eq!((text.len(), text.parse::<KeyHash>().unwrap()), (71, of("a")));
    for wrong in ["", "sha256:", &text[7..], &text[..70], &text.replace("sha256", "sha512")[..], "sha256:+1"]
    {
        assert!(wrong.parse::<KeyHash>().is_err(), "{wrong}");
    }
}

/// What a cluster publishes, signed with a token as its controller does.
fn published(info: &ClusterInfo, token: &str) -> BTreeMap<String, String> {
    let mut data: BTreeMap<String, String> = serde_json::from_value(info.to_data()).unwrap();
    let (id, secret) = token.split_once('.').unwrap();
    let header = URL_SAFE_NO_PAD.encode(json!({"alg": "HS256", "kid": id}).to_string());
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(&data["kubeconfig"]));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), signed.as_bytes());
    data.insert(format!("jws-kubeconfig-{id}"), format!("{header}..{}", URL_SAFE_NO_PAD.encode(tag)));
    data
}

#[test]
fn security_32_a_cluster_is_believed_by_token_and_hash() {
    const TOKEN: &str = "abcdef.0123456789abcdef";
    let (ca, other) = (authority().0, authority().0);
    let info = ClusterInfo::new("https://192.0.2.1:6443", &ca);
    let verify = |data: &BTreeMap<String, String>, token: &str, ca: &str| {
        ClusterInfo::verified(data, &token.parse().unwrap(), &KeyHash::of_certificate(ca).unwrap())
    };
    let data = published(&info, TOKEN);
    assert_eq!(verify(&data, TOKEN, &ca).unwrap().server, info.server);
    let check = |data: &BTreeMap<String, String>, token: &str, ca: &str, expected: &str| {
        let error = verify(data, token, ca).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    check(&data, "ghijkl.0123456789abcdef", &ca, "token \"ghijkl\" not found");
    check(&data, "abcdef.0123456789abcdee", &ca, "different secret");
    check(&data, TOKEN, &other, &format!("has the hash {}", KeyHash::of_certificate(&ca).unwrap()));
    let mut changed = data.clone();
    changed.insert("kubeconfig".into(), data["kubeconfig"].replace("192.0.2.1", "192.0.2.9"));
    check(&changed, TOKEN, &ca, "different secret");
    check(&BTreeMap::new(), TOKEN, &ca, "no kubeconfig");
    // A second authority comes through with the first one, and is not believed.
    let both = published(&ClusterInfo::new("https://192.0.2.1:6443", format!("{ca}{other}")), TOKEN);
    assert_eq!(verify(&both, TOKEN, &ca).unwrap().ca_pem.trim(), ca.trim());
}

#[test]
fn certificates_are_renewed_within_the_last_third_of_their_life() {
    let begins: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let ends = begins + SignedDuration::from_hours(100);
    for (chance, hours) in [(0.0, 70), (0.5, 80), (1.0, 90)] {
        assert_eq!(due(begins, ends, chance).duration_since(begins).as_hours(), hours);
    }
}

/// Answers requests as a cluster's controllers do, with certificates for a day.
async fn sign(client: Client, issuer: Issuer<'static, KeyPair>, clock: Clock) {
    let requests: Api<CertificateSigningRequest> = Api::all(client);
    let params = PatchParams::default();
    let date = |time: Timestamp| time::OffsetDateTime::from_unix_timestamp(time.as_second()).unwrap();
    loop {
        // Days pass in the test that asks.
        tokio::time::sleep(Duration::from_secs(60)).await;
        let open = requests.list(&ListParams::default()).await.unwrap().items;
        for request in
            open.into_iter().filter(|request| request.status.as_ref().is_none_or(|s| s.certificate.is_none()))
        {
            let pem = String::from_utf8(request.spec.request.0.clone()).unwrap();
            let mut asked = CertificateSigningRequestParams::from_pem(&pem).unwrap();
            asked.params.not_before = date(clock.now());
            asked.params.not_after = date(clock.now() + SignedDuration::from_hours(24));
            let certificate = ByteString(asked.signed_by(&issuer).unwrap().pem().into_bytes());
            let yes = json!({"type": "Approved", "status": "True", "reason": "Test", "message": "yes"});
            let approval = Patch::Merge(json!({"status": {"conditions": [yes]}}));
            let name = request.name_any();
            requests.patch_subresource("approval", &name, &params, &approval).await.unwrap();
            let status = Patch::Merge(json!({"status": {"certificate": certificate}}));
            requests.patch_status(&name, &params, &status).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_identity_is_kept_and_renewed_without_a_restart() {
    let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await.unwrap();
    let admin = Client::new(server.as_user(User::admin()), "default");
    let (dir, clock) = (tempfile::tempdir().unwrap(), Clock::system());
    let signer = tokio::spawn(sign(admin.clone(), authority().1, clock));
    let mut config = IdentityConfig::new("n1", dir.path().join("pki"));
    (config.clock, config.ips) = (clock, vec!["192.0.2.7".parse().unwrap()]);
    let (made, client) = (Arc::new(AtomicUsize::new(0)), admin.clone());
    let count = made.clone();
    let connect = move |certificate: &NodeCertificate| {
        assert_eq!(certificate.common_name(), "system:node:n1");
        count.fetch_add(1, Ordering::Relaxed);
        Ok(client.clone())
    };
    assert!(ClientIdentity::kept(&config, connect.clone()).unwrap().is_none());
    ClientIdentity::request(&config, &admin, connect.clone()).await.unwrap();
    let identity = ClientIdentity::kept(&config, connect.clone()).unwrap().expect("it was kept");
    let (client, serving) = (identity.client(), ServingIdentity::open(&config).unwrap());
    assert_eq!(made.load(Ordering::Relaxed), 2);

    let stop = CancellationToken::new();
    let running =
        [tokio::spawn(identity.run(stop.clone())), tokio::spawn(serving.run(client.clone(), stop.clone()))];
    // Two days: each is renewed after 17 to 22 hours.
    tokio::time::sleep(Duration::from_secs(48 * 3600)).await;
    assert_eq!(made.load(Ordering::Relaxed), 4);
    client.apiserver_version().await.expect("the newest client works");
    let file = std::fs::read_to_string(config.dir.join("kubelet-server-current.pem")).unwrap();
    let served = NodeCertificate::new(file, "").unwrap();
    let names: Vec<_> = served.alternatives().iter().map(String::as_str).collect();
    assert_eq!(names, ["192.0.2.7", "n1"]);
    assert!(served.ends() > clock.now());
    stop.cancel();
    for task in running {
        task.await.unwrap();
    }
    // Another node's certificates, and those that have ended, are none.
    let other = IdentityConfig { node_name: "n2".into(), ..config.clone() };
    assert!(ClientIdentity::kept(&other, |_| unreachable!("nothing is shown")).unwrap().is_none());
    tokio::time::sleep(Duration::from_secs(48 * 3600)).await;
    assert!(ClientIdentity::kept(&config, connect).unwrap().is_none());
    signer.abort();
}

#[test]
fn a_refusal_says_why() {
    let answered = |status: Value| {
        let request = json!({"metadata": {"name": "csr-1"}, "spec": {"request": "", "signerName": "x"}, "status": status});
        ask::verdict(&serde_json::from_value(request).unwrap())
    };
    assert!(answered(json!({})).is_none());
    let denied =
        json!({"conditions": [{"type": "Denied", "status": "True", "reason": "No", "message": "not here"}]});
    let Some(Err(Error::Failed(text))) = answered(denied) else { panic!("it was denied") };
    assert!(text.contains("csr-1") && text.ends_with("not here"), "{text}");
}
