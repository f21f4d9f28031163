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
        Ok(Self { cert_pem: read_pem(&dir.join("ca.crt"))?, key_pem: read_pem(&dir.join("ca.key"))? })
    }

    /// Issues a client certificate in the group `system:masters`.
    pub(crate) fn issue_admin(&self, user: &str) -> Result<Identity, Failure> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, user);
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        // During a rotation, the keys need not be in the order of the certificates, so each is tried.
        for ca_key_pem in self.key_pem.split_inclusive(END_OF_KEY) {
            if let Ok(ca_key) = KeyPair::from_pem(ca_key_pem)
                && let Ok(issuer) = Issuer::from_ca_cert_pem(&self.cert_pem, ca_key)
                && let Ok(certificate) = params.signed_by(&key, &issuer)
                && is_signed_by(&certificate.pem(), &self.cert_pem)
            {
                return Ok(Identity { cert_pem: certificate.pem(), key_pem: key.serialize_pem() });
            }
        }
        Err("ca.key is not the key of ca.crt".into())
    }
}

fn read_pem(path: &Path) -> Result<String, Failure> {
    kube_shared_base::text::read(path).map_err(|error| format!("{}: {error}", path.display()).into())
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
