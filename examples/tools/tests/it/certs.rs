//! Generates TLS certificates for tests.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};

/// A test CA that writes its certificates and keys to a directory.
pub(crate) struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    dir: PathBuf,
    last_serial: u64,
}

impl TestCa {
    /// Creates a self-signed CA, and writes its certificate to `ca.crt` and its key to `ca.key`.
    pub(crate) fn new(dir: &Path) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        std::fs::write(dir.join("ca.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(dir.join("ca.key"), key.serialize_pem()).unwrap();
        Self { issuer: Issuer::new(params, key), dir: dir.to_owned(), last_serial: 0 }
    }

    /// Issues a certificate with common name `name` for `127.0.0.1` and `host`, and writes `{name}.crt` and
    /// `{name}.key`. Returns the serial number.
    pub(crate) fn sign(&mut self, name: &str, host: &str) -> u64 {
        self.last_serial += 1;
        let hosts = vec!["127.0.0.1".to_owned(), host.to_owned()];
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from(self.last_serial));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.file(name, "crt"), certificate.pem()).unwrap();
        std::fs::write(self.file(name, "key"), key.serialize_pem()).unwrap();
        self.last_serial
    }

    /// Writes a CRL that revokes the given serial number, as PEM to `revoked.crl` and as DER to `revoked.der`.
    pub(crate) fn revoke(&self, serial: u64) {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let crl = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let crl = crl.signed_by(&self.issuer).unwrap();
        std::fs::write(self.file("revoked", "crl"), crl.pem().unwrap()).unwrap();
        std::fs::write(self.file("revoked", "der"), crl.der()).unwrap();
    }

    pub(crate) fn file(&self, name: &str, extension: &str) -> String {
        self.dir.join(format!("{name}.{extension}")).to_str().unwrap().to_owned()
    }
}
