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

use super::manager::rotation_deadline;
use super::{cluster_info::ClusterInfo, hash::KeyHash, token::BootstrapToken, *};
use crate::{Clock, Error};

fn generate_ca() -> (String, Issuer<'static, KeyPair>) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
}

#[test]
fn bootstrap_token_round_trips_and_hides_secret() {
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
fn ca_hash_depends_only_on_public_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let hash_of = |name: &str| {
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        KeyHash::of_certificate(&params.self_signed(&key).unwrap().pem()).unwrap()
    };
    // A CA keeps its hash when its certificate is renewed with the same key.
    assert_eq!(hash_of("a"), hash_of("b"));
    let text = hash_of("a").to_string();
    assert_eq!((text.len(), text.parse::<KeyHash>().unwrap()), (71, hash_of("a")));
    for wrong in ["", "sha256:", &text[7..], &text[..70], &text.replace("sha256", "sha512")[..], "sha256:+1"]
    {
        assert!(wrong.parse::<KeyHash>().is_err(), "{wrong}");
    }
}

/// Builds the cluster-info data, signed with `token` as the bootstrap signer controller would.
fn signed_cluster_info(info: &ClusterInfo, token: &str) -> BTreeMap<String, String> {
    let mut data: BTreeMap<String, String> = serde_json::from_value(info.to_data()).unwrap();
    let (id, secret) = token.split_once('.').unwrap();
    let header = URL_SAFE_NO_PAD.encode(json!({"alg": "HS256", "kid": id}).to_string());
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(&data["kubeconfig"]));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), signed.as_bytes());
    data.insert(format!("jws-kubeconfig-{id}"), format!("{header}..{}", URL_SAFE_NO_PAD.encode(tag)));
    data
}

#[test]
fn security_discovery_verifies_token_signature_and_ca_hash() {
    const TOKEN: &str = "abcdef.0123456789abcdef";
    let ca = generate_ca().0;
    let other = generate_ca().0;
    let info = ClusterInfo::new("https://192.0.2.1:6443", &ca);
    let verify = |data: &BTreeMap<String, String>, token: &str, ca: &str| {
        ClusterInfo::verified(data, &token.parse().unwrap(), &KeyHash::of_certificate(ca).unwrap())
    };
    let data = signed_cluster_info(&info, TOKEN);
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
    // A second CA certificate after the pinned one is dropped instead of being trusted.
    let both =
        signed_cluster_info(&ClusterInfo::new("https://192.0.2.1:6443", format!("{ca}{other}")), TOKEN);
    assert_eq!(verify(&both, TOKEN, &ca).unwrap().ca_pem.trim(), ca.trim());
}

#[test]
fn certificate_rotates_at_70_to_90_percent_of_lifetime() {
    let not_before: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let ends = not_before + SignedDuration::from_hours(100);
    for (jitter, hours) in [(0.0, 70), (0.5, 80), (1.0, 90)] {
        assert_eq!(rotation_deadline(not_before, ends, jitter).duration_since(not_before).as_hours(), hours);
    }
}

/// Approves and signs CSRs as the cluster's controllers would, issuing certificates valid for one day.
async fn run_signer(client: Client, issuer: Issuer<'static, KeyPair>, clock: Clock) {
    let requests: Api<CertificateSigningRequest> = Api::all(client);
    let params = PatchParams::default();
    let date = |time: Timestamp| time::OffsetDateTime::from_unix_timestamp(time.as_second()).unwrap();
    loop {
        // Poll slowly, because the test simulates several days.
        tokio::time::sleep(Duration::from_secs(60)).await;
        let pending = requests.list(&ListParams::default()).await.unwrap().items;
        for request in pending
            .into_iter()
            .filter(|request| request.status.as_ref().is_none_or(|s| s.certificate.is_none()))
        {
            let pem = String::from_utf8(request.spec.request.0.clone()).unwrap();
            let mut csr = CertificateSigningRequestParams::from_pem(&pem).unwrap();
            csr.params.not_before = date(clock.now());
            csr.params.not_after = date(clock.now() + SignedDuration::from_hours(24));
            let certificate = ByteString(csr.signed_by(&issuer).unwrap().pem().into_bytes());
            let approved = json!({"type": "Approved", "status": "True", "reason": "Test", "message": "yes"});
            let approval = Patch::Merge(json!({"status": {"conditions": [approved]}}));
            let name = request.name_any();
            requests.patch_subresource("approval", &name, &params, &approval).await.unwrap();
            let status = Patch::Merge(json!({"status": {"certificate": certificate}}));
            requests.patch_status(&name, &params, &status).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn certificates_are_stored_and_rotated_without_restart() {
    let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await.unwrap();
    let admin = Client::new(server.as_user(User::admin()), "default");
    let dir = tempfile::tempdir().unwrap();
    let clock = Clock::system();
    let signer = tokio::spawn(run_signer(admin.clone(), generate_ca().1, clock));
    let mut config = IdentityConfig::new("n1", dir.path().join("pki"));
    config.clock = clock;
    config.ips = vec!["192.0.2.7".parse().unwrap()];
    let connects = Arc::new(AtomicUsize::new(0));
    let client = admin.clone();
    let count = connects.clone();
    let connect = move |certificate: &NodeCertificate| {
        assert_eq!(certificate.common_name(), "system:node:n1");
        count.fetch_add(1, Ordering::Relaxed);
        Ok(client.clone())
    };
    assert!(ClientIdentity::load(&config, connect.clone()).unwrap().is_none());
    ClientIdentity::request(&config, &admin, connect.clone()).await.unwrap();
    let identity = ClientIdentity::load(&config, connect.clone()).unwrap().expect("it was kept");
    let client = identity.client();
    let serving = ServingIdentity::open(&config).unwrap();
    assert_eq!(connects.load(Ordering::Relaxed), 2);

    let stop = CancellationToken::new();
    let running =
        [tokio::spawn(identity.run(stop.clone())), tokio::spawn(serving.run(client.clone(), stop.clone()))];
    // Wait two days; each certificate is rotated after 17 to 22 hours.
    tokio::time::sleep(Duration::from_secs(48 * 3600)).await;
    assert_eq!(connects.load(Ordering::Relaxed), 4);
    client.apiserver_version().await.expect("the newest client works");
    let file = std::fs::read_to_string(config.dir.join("kubelet-server-current.pem")).unwrap();
    let served = NodeCertificate::new(file, "").unwrap();
    let names: Vec<_> = served.subject_alt_names().iter().map(String::as_str).collect();
    assert_eq!(names, ["192.0.2.7", "n1"]);
    assert!(served.not_after() > clock.now());
    stop.cancel();
    for task in running {
        task.await.unwrap();
    }
    // Expired certificates and those of another node are ignored.
    let other = IdentityConfig { node_name: "n2".into(), ..config.clone() };
    assert!(ClientIdentity::load(&other, |_| unreachable!("nothing is shown")).unwrap().is_none());
    tokio::time::sleep(Duration::from_secs(48 * 3600)).await;
    assert!(ClientIdentity::load(&config, connect).unwrap().is_none());
    signer.abort();
}

#[test]
fn denied_csr_error_includes_reason() {
    let outcome_of = |status: Value| {
        let request = json!({"metadata": {"name": "csr-1"}, "spec": {"request": "", "signerName": "x"}, "status": status});
        csr::csr_outcome(&serde_json::from_value(request).unwrap())
    };
    assert!(outcome_of(json!({})).is_none());
    let denied =
        json!({"conditions": [{"type": "Denied", "status": "True", "reason": "No", "message": "not here"}]});
    let Some(Err(Error::Failed(text))) = outcome_of(denied) else { panic!("it was denied") };
    assert!(text.contains("csr-1") && text.ends_with("not here"), "{text}");
}
