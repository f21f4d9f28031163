//! The encryption-at-rest keys, and the EncryptionConfiguration generated from them.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{json_file, kubeconfig};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The EncryptionConfiguration file. It and the key file are in `pki`, where static pods and backups find them.
pub(crate) const CONFIGURATION: &str = "encryption.yaml";
const FILE: &str = "encryption-keys.json";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Keyring {
    /// Incremented on every change to the keyring.
    pub(crate) generation: u64,
    /// All decryption keys, oldest first.
    pub(crate) keys: Vec<EncryptionKey>,
    /// The name of the key that encrypts new writes, if any.
    pub(crate) active: Option<String>,
    /// Whether all Secrets have been rewritten since the active key last changed.
    pub(crate) is_rewritten: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EncryptionKey {
    pub(crate) name: String,
    secret: String,
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Failure> {
    Ok(ring::rand::generate(&ring::rand::SystemRandom::new())
        .map_err(|_| "failed to generate random bytes")?
        .expose())
}

impl Keyring {
    pub(crate) fn read(pki: &Path) -> Result<Self, Failure> {
        Ok(json_file::read(&pki.join(FILE))?.unwrap_or_default())
    }

    pub(crate) fn write(&self, pki: &Path) -> Result<(), Failure> {
        if self.generation > Self::read(pki)?.generation {
            json_file::write(&pki.join(FILE), self)?;
        }
        let path = pki.join(CONFIGURATION);
        // If the keyring's file is lost, the configuration has the only usable copy of the keys until the API server
        // runs, and the keyring is fetched from the cluster again.
        if self.generation == 0 && std::fs::read_to_string(&path).is_ok_and(|text| text.contains("secretbox"))
        {
            return Ok(());
        }
        Ok(kubeconfig::replace(&path, &self.configuration())
            .map_err(|error| format!("{}: {error}", path.display()))?)
    }

    /// Adds an inactive (decrypt-only) key and returns its name.
    pub(crate) fn add(&mut self) -> Result<String, Failure> {
        let name = format!("key-{}", self.generation + 1);
        self.keys.push(EncryptionKey { name: name.clone(), secret: STANDARD.encode(random::<32>()?) });
        Ok(name)
    }

    /// Renders the EncryptionConfiguration, in which the first key of the first provider encrypts. Uses
    /// `secretbox` because, unlike `aesgcm`, it does not limit the number of writes per key.
    fn configuration(&self) -> String {
        let mut keys: Vec<_> = self.keys.iter().collect();
        keys.sort_by_key(|key| Some(&key.name) != self.active.as_ref());
        let mut providers = Vec::from_iter((!keys.is_empty()).then(|| json!({"secretbox": {"keys": keys}})));
        providers.insert(usize::from(self.active.is_some()).min(providers.len()), json!({"identity": {}}));
        let resources = json!([{"resources": ["secrets"], "providers": providers}]);
        json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}).to_string()
    }

    /// Returns the configuration hash that an API server's metrics report once it has loaded these keys.
    pub(crate) fn digest(&self) -> String {
        let hash = digest(&SHA256, self.configuration().as_bytes());
        format!("sha256:{}", hex::encode(hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keyring_encrypts_only_with_active_key() {
        let (pki, mut keyring) = (tempfile::tempdir().unwrap(), Keyring::default());
        let first = async |keyring: &Keyring| {
            keyring.write(pki.path()).unwrap();
            kube_api::encrypt::Encryption::open(pki.path().join(CONFIGURATION)).await.unwrap();
            let read: serde_json::Value = serde_json::from_str(&keyring.configuration()).unwrap();
            read["resources"][0]["providers"][0]["secretbox"]["keys"][0]["name"].as_str().map(str::to_owned)
        };
        for _ in 0..2 {
            let name = keyring.add().unwrap();
            assert_eq!(first(&keyring).await, keyring.active);
            (keyring.active, keyring.generation) = (Some(name), keyring.generation + 1);
            assert_eq!(first(&keyring).await, keyring.active);
        }
    }
}
