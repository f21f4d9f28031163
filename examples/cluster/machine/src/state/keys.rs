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

fn read_ca_and_sa_key(dir: &Path) -> Option<[String; 2]> {
    let read = |file| kube_shared_base::text::read(dir.join("pki").join(file)).ok();
    Some([read("ca.crt")?, read("sa.key")?])
}

/// Returns a digest of the CAs and service account keys, or `None` if the machine has none, as on a worker.
pub(crate) fn digest(dir: &Path) -> Option<String> {
    read_ca_and_sa_key(dir).map(|pems| short_hash(pems.concat().as_bytes()))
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
        let [cas, keys] = read_ca_and_sa_key(dir)
            .ok_or_else(|| format!("{} has no CA: is this a control plane node?", dir.display()))?;
        let mut trusted = Self::cas(&cas);
        trusted.0.insert(
            SERVICE_ACCOUNT_KEYS,
            keys.split("-----BEGIN").skip(1).map(|key| short_hash(key.as_bytes())).collect(),
        );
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
        self.0.iter().any(|(key, own)| {
            let signer = annotations.get(*key).and_then(|theirs| theirs.split(',').next());
            own.iter().skip(1).any(|new| Some(new.as_str()) == signer)
        })
    }

    /// Whether a node with these annotations has completed the same rotation `step` as this machine.
    pub(crate) fn is_shared_by(&self, annotations: &BTreeMap<String, String>, step: RotationStep) -> bool {
        self.0.iter().filter(|(_, own)| own.len() > 1).all(|(key, own)| {
            // A worker has no service account keys, and so lists none.
            let Some(theirs) = annotations.get(*key) else { return *key == SERVICE_ACCOUNT_KEYS };
            match step {
                RotationStep::Trusted => own.iter().all(|key| theirs.split(',').any(|known| known == key)),
                _ => theirs.split(',').next() == own.first().map(String::as_str),
            }
        })
    }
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
