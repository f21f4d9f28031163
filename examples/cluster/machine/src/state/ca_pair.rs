//! In-memory client certificates, so that querying the cluster never writes to the data directory.

use std::path::Path;

use kube_api::pki::Identity;
use kube_api_pki::pki::is_signed_by;
use kube_cluster_compose::Failure;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256};

const END_OF_KEY: &str = "-----END PRIVATE KEY-----";

/// A CA certificate and its private key. During a CA rotation, each PEM string holds two entries.
pub(crate) struct CaPair {
    pub(crate) cert_pem: String,
    pub(super) key_pem: String,
}

impl CaPair {
    /// Reads `ca.crt` and `ca.key`. Unlike opening a PKI directory, it never creates a CA.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let read = |name| {
            let path = dir.join(name);
            kube_shared_base::text::read(&path).map_err(|error| format!("{}: {error}", path.display()))
        };
        Ok(Self { cert_pem: read("ca.crt")?, key_pem: read("ca.key")? })
    }

    /// Issues a client certificate in the group `system:masters`.
    pub(crate) fn issue_admin(&self, user: &str) -> Result<Identity, Failure> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, user);
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        let sign = |ca_key: &str| {
            let issuer = Issuer::from_ca_cert_pem(&self.cert_pem, KeyPair::from_pem(ca_key).ok()?).ok()?;
            Some(params.signed_by(&key, &issuer).ok()?.pem())
                .filter(|cert| is_signed_by(cert, &self.cert_pem))
        };
        let cert_pem = self.key_pem.split_inclusive(END_OF_KEY).find_map(sign);

        Ok(Identity {
            cert_pem: cert_pem.ok_or("ca.key is not the key of ca.crt")?,
            key_pem: key.serialize_pem(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_certificate_uses_first_ca_regardless_of_key_order() {
        let [own, other] = [(); 2].map(|()| {
            let dir = tempfile::tempdir().unwrap();
            assert!(CaPair::read(dir.path()).is_err());
            kube_api::pki::Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
            CaPair::read(dir.path()).unwrap()
        });
        let with_keys = |key_pem| CaPair { cert_pem: own.cert_pem.clone() + &other.cert_pem, key_pem };
        let identity = with_keys(other.key_pem.clone() + &own.key_pem).issue_admin("me").unwrap();
        assert!(is_signed_by(&identity.cert_pem, &own.cert_pem));
        assert!(with_keys(other.key_pem.clone()).issue_admin("me").is_err());
    }
}
