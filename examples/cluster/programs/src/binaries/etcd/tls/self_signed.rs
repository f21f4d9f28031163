//! Generates self-signed certificates like etcd's `--auto-tls`. They encrypt connections but do not
//! authenticate either end.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

use kube_cluster_compose::Failure;
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};

use super::CertKeyPaths;

/// A year of 365 days, as in etcd.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns the paths of the certificate and key in `dir`.
pub(crate) fn cert_key_paths(dir: &Path) -> CertKeyPaths {
    CertKeyPaths { certificate: dir.join("cert.pem"), key: dir.join("key.pem") }
}

/// Generates a certificate for `hosts`, valid from `now`. As in etcd, an existing certificate in `dir` is
/// kept even if it has expired.
pub(crate) fn generate(dir: &Path, hosts: Vec<String>, years: u32, now: SystemTime) -> Result<(), Failure> {
    let CertKeyPaths { certificate, key } = cert_key_paths(dir);
    if certificate.exists() && key.exists() {
        return Ok(());
    }

    let until = now.checked_add(YEAR.saturating_mul(years));
    let mut params = CertificateParams::new(hosts)?;
    params.not_before = now.into();
    params.not_after = until.ok_or("--self-signed-cert-validity is too long")?.into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    let key_pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let generated = params.self_signed(&key_pair)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    fs::write(&certificate, generated.pem())?;

    // The key gets a fresh file, so that it was never readable by other users. Usually there is no old file,
    // and one that cannot be removed makes `create_new` fail.
    let _ = fs::remove_file(&key);
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&key)?;
    file.write_all(key_pair.serialize_pem().as_bytes())?;

    tracing::warn!(certificate = %certificate.display(), "automatically generated certificates");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;
    use x509_parser::certificate::X509Certificate;
    use x509_parser::prelude::FromDer;

    use super::*;

    #[test]
    fn self_signed_cert_is_generated_once_with_hosts_and_validity() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("fixtures/client");
        let now = SystemTime::UNIX_EPOCH + 30 * YEAR;
        generate(&dir, vec!["127.0.0.1".into(), "localhost".into()], 2, now).unwrap();
        let CertKeyPaths { certificate, key } = cert_key_paths(&dir);
        let generated = fs::read(&certificate).unwrap();
        let der = CertificateDer::from_pem_slice(&generated).unwrap();
        let (_, parsed) = X509Certificate::from_der(&der).unwrap();
        let names = parsed.subject_alternative_name().unwrap().unwrap();
        assert_eq!(names.value.general_names.len(), 2);
        let validity = parsed.validity();
        assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp(), 2 * 365 * 24 * 3600);
        assert!(!parsed.is_ca());
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        generate(&dir, vec!["other".into()], 1, now).unwrap();
        assert_eq!(fs::read(&certificate).unwrap(), generated, "it stays for as long as it is there");
        fs::remove_file(&key).unwrap();
        generate(&dir, vec!["other".into()], 1, now).unwrap();
        assert_ne!(fs::read(&certificate).unwrap(), generated, "half a pair is of no use");
    }
}
