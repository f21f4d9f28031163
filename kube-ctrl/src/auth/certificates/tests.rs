use super::request::{API_SERVER_CLIENT, KUBELET_CLIENT, KUBELET_SERVING, LEGACY_UNKNOWN};
use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate};

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

fn authority() -> (Authority, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.not_after = rcgen::date_time_ymd(2026, 6, 1);
    let cert = params.self_signed(&key).unwrap().pem();
    (Authority::new(&cert, &key.serialize_pem()).unwrap(), cert)
}

fn csr(name: &str, organization: &str, dns: &[&str], signer: &str, usages: &[&str]) -> Csr {
    let dns: Vec<String> = dns.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(dns).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let organization = organization.split_once('+').map_or((organization, None), |(a, b)| (a, Some(b)));
    params.distinguished_name.push(DnType::OrganizationName, organization.0);
    // `rcgen` keeps one value per attribute type, so add the second organization by its OID.
    let second = DnType::CustomDnType(vec![2, 5, 4, 10]);
    organization.1.into_iter().for_each(|name| params.distinguished_name.push(second.clone(), name));
    let pem = params
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap();
    let spec = json!({"request": ByteString(pem.into_bytes()), "signerName": signer, "usages": usages, "expirationSeconds": 86400});
    serde_json::from_value(json!({"metadata": {"name": "r", "uid": "1f-2"}, "spec": spec})).unwrap()
}

const CLIENT_USAGES: [&str; 2] = ["digital signature", "client auth"];
const SERVER_USAGES: [&str; 3] = ["digital signature", "key encipherment", "server auth"];

#[test]
fn builtin_signers_validate_subject_sans_and_usages() {
    let (authority, _) = authority();
    let check = |csr: &Csr, expected: Option<&str>| {
        let found = authority.sign_csr(csr, now()).err().map(|error| error.to_string());
        assert_eq!(found.as_deref(), expected, "{:?}", csr.spec.signer_name);
    };
    let node = |dns: &[&str], signer: &str, usages: &[&str]| {
        csr("system:node:a", "system:nodes", dns, signer, usages)
    };
    check(&node(&[], KUBELET_CLIENT, &CLIENT_USAGES), None);
    check(&node(&["a"], KUBELET_SERVING, &SERVER_USAGES), None);
    check(&node(&["a"], KUBELET_CLIENT, &CLIENT_USAGES), Some("DNS subjectAltNames are not allowed"));
    check(&node(&[], KUBELET_SERVING, &SERVER_USAGES), Some("DNS or IP subjectAltName is required"));
    check(
        &node(&[], KUBELET_CLIENT, &SERVER_USAGES),
        Some("usages did not match [client auth digital signature key encipherment]"),
    );
    let user =
        |organization: &str, signer: &str, usages: &[&str]| csr("jane", organization, &[], signer, usages);
    check(
        &user("system:nodes", KUBELET_CLIENT, &CLIENT_USAGES),
        Some("subject common name does not begin with system:node:"),
    );
    check(&user("team", KUBELET_CLIENT, &CLIENT_USAGES), Some("subject organization is not system:nodes"));
    let both = csr("system:node:a", "system:masters+system:nodes", &[], KUBELET_CLIENT, &CLIENT_USAGES);
    check(&both, Some("subject organization is not system:nodes"));
    check(&user("team", API_SERVER_CLIENT, &CLIENT_USAGES), None);
    check(
        &user("team", API_SERVER_CLIENT, &SERVER_USAGES),
        Some("invalid usage for client certificate: server auth"),
    );
    check(
        &user("team", API_SERVER_CLIENT, &[]),
        Some("missing required usage for client certificate: client auth"),
    );
    check(&user("team", LEGACY_UNKNOWN, &SERVER_USAGES), None);
}

#[test]
fn csr_with_ambiguous_subject_is_rejected() {
    let is_parsed = |second: DnType, value: rcgen::DnValue| {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "system:node:a");
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        params.distinguished_name.push(second, value);
        let pem = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap();
        ParsedCsr::parse(pem.as_bytes()).is_ok()
    };
    let text = |text: &str| rcgen::DnValue::Utf8String(text.to_owned());
    assert!(is_parsed(DnType::LocalityName, text("here")));
    assert!(!is_parsed(DnType::CustomDnType(vec![2, 5, 4, 3]), text("admin")), "a second common name");
    let wide = rcgen::string::BmpString::try_from("system:masters").unwrap();
    assert!(!is_parsed(DnType::CustomDnType(vec![2, 5, 4, 10]), rcgen::DnValue::BmpString(wide)));
}

#[test]
fn signed_certificate_matches_csr_and_caps_lifetime() {
    let (authority, ca) = authority();
    let sign = |max_lifetime: u64| {
        let csr = csr("jane", "team+other", &["a.b"], LEGACY_UNKNOWN, &SERVER_USAGES);
        authority.clone().for_at_most(Duration::from_secs(max_lifetime)).sign_csr(&csr, now()).unwrap()
    };
    let der = |pem: &str| x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap().1.contents;
    let ca = der(&ca);
    let signed = der(&sign(1 << 40));
    let ca = X509Certificate::from_der(&ca).unwrap().1;
    let signed = X509Certificate::from_der(&signed).unwrap().1;
    signed.verify_signature(Some(ca.public_key())).unwrap();
    assert_eq!(signed.issuer().as_raw(), ca.subject().as_raw());
    assert_eq!(signed.subject().to_string(), "CN=jane, O=team, O=other");
    let names = signed.subject_alternative_name().unwrap().unwrap().value;
    assert_eq!(format!("{:?}", names.general_names), "[DNSName(\"a.b\")]");
    assert!(signed.extended_key_usage().unwrap().unwrap().value.server_auth && !signed.is_ca());
    let day = now().as_second() + 86400;
    assert_eq!(signed.validity().not_before.timestamp(), now().as_second() - 300);
    assert_eq!(signed.validity().not_after.timestamp(), day - 300);
    let short = der(&sign(3600));
    let short = X509Certificate::from_der(&short).unwrap().1;
    assert_eq!(short.validity().not_after.timestamp(), now().as_second() + 3600);
}

#[test]
fn csr_cleaner_retention_depends_on_conditions() {
    let check = |status: Value, hours: i64| {
        let mut csr = csr("jane", "team", &[], LEGACY_UNKNOWN, &[]);
        csr.metadata.creation_timestamp = Some(Time(now()));
        csr.status = Some(serde_json::from_value(status.clone()).unwrap());
        let kept = cleaner::deletion_time(&csr).unwrap().duration_since(now());
        assert_eq!(kept.as_hours(), hours, "{status}");
    };
    let since =
        |type_: &str| json!([{"type": type_, "status": "True", "lastUpdateTime": "2026-01-01T01:00:00Z"}]);
    check(json!({}), 24);
    check(json!({"conditions": since("Approved")}), 25);
    check(json!({"conditions": since("Approved"), "certificate": "eA=="}), 2);
    check(json!({"conditions": since("Denied")}), 2);
}

#[test]
fn csr_approval_appends_condition() {
    let mut csr = csr("system:node:a", "system:nodes", &[], KUBELET_CLIENT, &CLIENT_USAGES);
    csr.status = serde_json::from_value(json!({"conditions": [{"type": "Mine", "status": "True"}]})).unwrap();
    let status = status_with_condition(&csr, "Approved", "AutoApproved", "yes", now());
    let plan = patch_csr(&csr, "approval", &status);
    let [crate::runner::Action::Amend(patch)] = &plan.actions[..] else { panic!("{plan:?}") };
    let all = patch.body["status"]["conditions"].as_array().unwrap();
    assert_eq!(
        (patch.subresource, all.len(), &all[1]["reason"]),
        (Some("approval"), 2, &json!("AutoApproved"))
    );
}

/// A CA generated by kubeadm has a PKCS#1 RSA key.
#[test]
fn ca_with_pkcs1_rsa_key_signs_csr() {
    let cert = include_str!("testdata/rsa.crt");
    let key = include_str!("testdata/rsa.key");
    assert!(key.starts_with("-----BEGIN RSA PRIVATE KEY-----"));
    let authority = Authority::new(cert, key).unwrap();
    let signed =
        authority.sign_csr(&csr("system:node:a", "system:nodes", &[], KUBELET_CLIENT, &CLIENT_USAGES), now());
    let (_, pem) = x509_parser::pem::parse_x509_pem(signed.unwrap().as_bytes()).unwrap();
    let (_, signed) = X509Certificate::from_der(&pem.contents).unwrap();
    let (_, pem) = x509_parser::pem::parse_x509_pem(cert.as_bytes()).unwrap();
    let (_, authority) = X509Certificate::from_der(&pem.contents).unwrap();
    signed.verify_signature(Some(authority.public_key())).unwrap();
}
