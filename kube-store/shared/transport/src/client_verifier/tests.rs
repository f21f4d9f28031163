use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, CustomExtension,
    DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

use super::*;

type Identity = CertifiedIssuer<'static, KeyPair>;

fn key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

fn params(name: &str, serial: u64) -> CertificateParams {
    let mut params = CertificateParams::new([format!("{name}.test")]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.serial_number = Some(serial.into());
    params
}

fn trusting(ca: &Identity) -> ClientVerifier {
    ClientVerifier::new(Verifier::try_new(vec![ca.der().clone()]).unwrap())
}

fn verify(verifier: &ClientVerifier, chain: &[&Identity]) -> Result<(), Error> {
    let chain: Vec<_> = chain.iter().map(|identity| identity.der().clone()).collect();
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).map(drop)
}

fn revocation_list(issuer: &Identity, serial: u64) -> CertificateRevocationListDer<'static> {
    let revoked = RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: date_time_ymd(2001, 2, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2001, 2, 1),
        next_update: date_time_ymd(2003, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(issuer).unwrap().into()
}

#[test]
fn revocation_list_rejects_leaf_intermediate_and_trusted_certificate() {
    let root = Identity::self_signed(params("root", 1), key()).unwrap();
    let middle = Identity::signed_by(params("middle", 2), key(), &root).unwrap();
    let leaf = Identity::signed_by(params("leaf", 3), key(), &middle).unwrap();
    let revoking =
        |issuer, serial| trusting(&root).with_revocation_lists(&[revocation_list(issuer, serial)]).unwrap();
    let revoked = Err(CertificateError::Revoked.into());

    assert_eq!(verify(&revoking(&middle, 3), &[&leaf, &middle]), revoked);
    assert_eq!(verify(&revoking(&root, 2), &[&leaf, &middle]), revoked);
    assert_eq!(verify(&revoking(&root, 1), &[&root]), revoked);
    assert_eq!(verify(&revoking(&root, 2), &[&root]), Ok(()));
    assert_eq!(verify(&revoking(&root, 3), &[&leaf, &middle]), Ok(()), "the serial number of another issuer");
}

#[test]
fn allowed_names_restrict_verified_clients() {
    let root = Identity::self_signed(params("root", 1), key()).unwrap();
    let verifier = trusting(&root).with_allowed_names(vec!["a".into()], vec!["b.test".try_into().unwrap()]);
    for (name, is_allowed) in [("a", true), ("b", true), ("c", false)] {
        let signed = Identity::signed_by(params(name, 2), key(), &root).unwrap();
        assert_eq!(verify(&verifier, &[&signed]).is_ok(), is_allowed, "{name}");

        let forged = Identity::self_signed(params(name, 2), key()).unwrap();
        assert!(verify(&verifier, &[&forged]).is_err(), "{name}");
    }
}

#[test]
fn trusted_certificate_with_unknown_critical_extension_is_rejected() {
    let mut unknown = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 9999], vec![5, 0]);
    unknown.set_criticality(true);
    let mut params = params("root", 1);
    params.custom_extensions.push(unknown);

    let root = Identity::self_signed(params, key()).unwrap();
    let verifier = ClientVerifier::new(Verifier::new([root.der().clone()]));
    assert!(verify(&verifier, &[&root]).is_err());
}

#[test]
fn malformed_ca_or_revocation_list_is_an_error() {
    assert!(Verifier::try_new(vec![vec![1].into()]).is_err());
    assert!(ClientVerifier::new(Verifier::new([])).with_revocation_lists(&[vec![1].into()]).is_err());
}
