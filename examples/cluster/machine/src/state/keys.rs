//! Tracks which CAs and service account keys each machine trusts, so that a rotation locks no machine out.
//!
//! Each machine lists the keys that it has loaded in annotations on its Node, signing key first.

use std::collections::BTreeMap;
use std::path::Path;

use kube_api_pki::pki::RotationStep;
use kube_cluster_compose::Failure;
use kube_node::internal::KeyHash;
use ring::digest::{SHA256, digest as hash};

pub(crate) const TRUSTED_CAS: &str = "cluster.local/trusted-cas";
const SERVICE_ACCOUNT_KEYS: &str = "cluster.local/service-account-keys";

/// Returns the first eight hex digits of the SHA-256 hash of `bytes`.
pub(crate) fn short_hash(bytes: &[u8]) -> String {
    hex::encode(&hash(&SHA256, bytes).as_ref()[..4])
}

/// The PEM bundles of a control plane node. Each has an old and a new entry during a rotation.
struct KeyFiles {
    cas: String,
    service_account_keys: String,
}

impl KeyFiles {
    /// Returns `None` unless both files can be read. A worker has neither.
    fn read(dir: &Path) -> Option<Self> {
        let cas = kube_shared_base::text::read(dir.join("pki/ca.crt")).ok()?;
        let service_account_keys = kube_shared_base::text::read(dir.join("pki/sa.key")).ok()?;
        Some(Self { cas, service_account_keys })
    }
}

/// Returns a digest of the CAs and service account keys, or `None` if the machine has none, as on a worker.
pub(crate) fn digest(dir: &Path) -> Option<String> {
    let KeyFiles { cas, service_account_keys } = KeyFiles::read(dir)?;
    Some(short_hash(format!("{cas}{service_account_keys}").as_bytes()))
}

/// Splits a PEM bundle into its certificates.
pub(crate) fn split_certificates(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----").map(str::trim).filter(|block| !block.is_empty())
}

/// Fingerprints of the keys that a machine trusts, by Node annotation key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TrustedKeys(BTreeMap<&'static str, Vec<String>>);

impl TrustedKeys {
    /// Identifies CAs by their public keys, because each machine renews its own copy of a CA certificate.
    pub(crate) fn cas(pem: &str) -> Self {
        let keys = split_certificates(pem).filter_map(|ca| KeyHash::of_certificate(ca).ok());
        Self([(TRUSTED_CAS, keys.map(|key| short_hash(key.to_string().as_bytes())).collect())].into())
    }

    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let files = KeyFiles::read(dir)
            .ok_or_else(|| format!("{} has no CA: is this a control plane node?", dir.display()))?;

        // The text before the first PEM header is no key.
        let keys = files.service_account_keys.split("-----BEGIN").skip(1);
        let fingerprints = keys.map(|key| short_hash(key.as_bytes())).collect();

        let mut trusted = Self::cas(&files.cas);
        trusted.0.insert(SERVICE_ACCOUNT_KEYS, fingerprints);
        Ok(trusted)
    }

    pub(crate) fn annotations(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(key, list)| ((*key).to_owned(), list.join(","))).collect()
    }

    /// Whether old and new keys are both trusted.
    pub(crate) fn has_overlap(&self) -> bool {
        self.0.values().any(|own| own.len() > 1)
    }

    /// Whether a node with these annotations already signs with a key that this machine trusts but does not
    /// sign with.
    pub(crate) fn is_overtaken_by(&self, annotations: &BTreeMap<String, String>) -> bool {
        for (annotation, own) in &self.0 {
            if let Some(theirs) = annotations.get(*annotation)
                && let Some((_own_signer, others)) = own.split_first()
                && others.iter().any(|key| key == signing_key(theirs))
            {
                return true;
            }
        }
        false
    }

    /// Whether a node with these annotations has completed the same rotation `step` as this machine.
    pub(crate) fn is_shared_by(&self, annotations: &BTreeMap<String, String>, step: RotationStep) -> bool {
        for (annotation, own) in &self.0 {
            // A list with a single key is not being rotated.
            let [own_signer, _, ..] = own.as_slice() else { continue };

            let has_completed = match (annotations.get(*annotation), step) {
                // A worker has no service account keys, and so lists none.
                (None, _) => *annotation == SERVICE_ACCOUNT_KEYS,
                (Some(theirs), RotationStep::Trusted) => {
                    own.iter().all(|key| theirs.split(',').any(|known| known == key))
                }
                (Some(theirs), _) => own_signer == signing_key(theirs),
            };
            if !has_completed {
                return false;
            }
        }
        true
    }
}

/// Returns the first fingerprint in an annotation, which is that of the node's signing key.
fn signing_key(fingerprints: &str) -> &str {
    fingerprints.split(',').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ca_rotation_abort_blocked_only_by_node_signing_with_new_key() {
        let own = TrustedKeys([(TRUSTED_CAS, vec!["old".into(), "new".into()])].into());
        for (theirs, expected) in
            [("old", false), ("old,new", false), ("old,other", false), ("new,old", true)]
        {
            assert_eq!(
                own.is_overtaken_by(&[(TRUSTED_CAS.into(), theirs.into())].into()),
                expected,
                "{theirs}"
            );
        }
    }

    #[test]
    fn ca_rotation_step_completes_when_node_annotations_list_same_keys() {
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        let own = TrustedKeys([(TRUSTED_CAS, list("new,old")), (SERVICE_ACCOUNT_KEYS, list("b,a"))].into());
        for (annotations, expected) in [
            (&[][..], [false, false]),
            (&[(TRUSTED_CAS, "old")], [false, false]),
            (&[(TRUSTED_CAS, "old,new")], [true, false]),
            (&[(TRUSTED_CAS, "new,old")], [true, true]),
            (&[(TRUSTED_CAS, "new,old"), (SERVICE_ACCOUNT_KEYS, "a,b")], [true, false]),
        ] {
            let map =
                annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let steps = [RotationStep::Trusted, RotationStep::Switched];
            assert_eq!(steps.map(|step| own.is_shared_by(&map, step)), expected, "{annotations:?}");
        }
    }
}
