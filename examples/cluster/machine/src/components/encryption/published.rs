//! Distributes the keyring between control plane nodes through a ConfigMap. The keyring is encrypted with a
//! secret that every control plane node has but that is not in the store.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube_cluster_compose::{Failure, objects};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use serde_json::json;

use crate::state::keyring::{Keyring, random};

/// The name of the ConfigMap in `kube-system`.
pub(crate) const NAME: &str = "cluster-encryption";
/// The file, relative to `pki`, from which the ConfigMap's encryption key is derived.
const SHARED_SECRET_FILE: &str = "front-proxy/ca.key";
/// The prefix of the ConfigMap's keys under which the nodes confirm a generation.
const NODE_KEY_PREFIX: &str = "node.";

/// A failure to encrypt or decrypt the keyring. ring's errors carry no information, so there is no source.
#[derive(Debug, thiserror::Error)]
enum CipherError {
    #[error("pki/{} holds no key", SHARED_SECRET_FILE)]
    NoKey,
    #[error("failed to derive a key")]
    Derive,
    #[error("failed to encrypt the keys")]
    Encrypt,
    #[error("pki/{} does not decrypt the ConfigMap kube-system/{}", SHARED_SECRET_FILE, NAME)]
    Decrypt,
}

/// The ConfigMap's contents: the encrypted keyring (`sealed`), its `generation`, and the generation that each
/// node's API server has loaded.
#[derive(PartialEq)]
pub(crate) struct PublishedKeyring {
    data: BTreeMap<String, String>,
    resource_version: Option<String>,
}

impl PublishedKeyring {
    pub(crate) fn from_config_map(map: &ConfigMap) -> Option<Self> {
        Some(Self { data: map.data.clone()?, resource_version: map.metadata.resource_version.clone() })
    }

    /// Reads the ConfigMap. Returns `None` if it does not exist.
    pub(crate) async fn get(admin: &Client) -> Result<Option<Self>, Failure> {
        let Some(map) = config_maps(admin).get_opt(NAME).await? else { return Ok(None) };
        let data = serde_json::from_value(map.data["data"].clone()).unwrap_or_default();
        Ok(Some(Self { data, resource_version: map.metadata.resource_version }))
    }

    /// Publishes `keyring`. Fails with a conflict if the ConfigMap has changed since `before` was read.
    pub(crate) async fn put(
        admin: &Client,
        before: Option<&Self>,
        keyring: &Keyring,
        pki: &Path,
    ) -> Result<(), Failure> {
        let sealed = seal(keyring, pki)?;
        let map = json!({
            "metadata": {"name": NAME, "resourceVersion": before.map(|before| &before.resource_version)},
            "data": {"generation": keyring.generation.to_string(), "sealed": STANDARD.encode(sealed)},
        });

        let maps = config_maps(admin);
        if before.is_some() {
            // A merge patch keeps the nodes' confirmations.
            maps.patch(NAME, &PatchParams::default(), &Patch::Merge(map)).await?;
        } else {
            maps.create(&PostParams::default(), &serde_json::from_value(map)?).await?;
        }
        Ok(())
    }

    /// Records that the API server of `node` has loaded this generation.
    pub(crate) async fn confirm(admin: &Client, node: &str, generation: u64) -> Result<(), Failure> {
        let patch = Patch::Merge(json!({"data": {node_key(node): generation.to_string()}}));
        config_maps(admin).patch(NAME, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Decrypts the keyring with the shared secret in `pki`.
    pub(crate) fn open(&self, pki: &Path) -> Result<Keyring, Failure> {
        let sealed = STANDARD.decode(self.data.get("sealed").map_or("", String::as_str))?;

        for cipher in ciphers(pki)? {
            if let Some(plaintext) = decrypt(&cipher, &sealed) {
                return Ok(serde_json::from_slice(&plaintext)?);
            }
        }
        Err(CipherError::Decrypt.into())
    }

    /// Returns the generation of the published keyring, which can be read without decrypting it.
    pub(crate) fn generation(&self) -> u64 {
        self.number("generation")
    }

    /// Returns the generation that `node` has confirmed last, or 0.
    pub(crate) fn confirmed_by(&self, node: &str) -> u64 {
        self.number(&node_key(node))
    }

    /// Whether any node has loaded the published keys.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.data.keys().any(|key| key.starts_with(NODE_KEY_PREFIX) && self.number(key) == self.generation())
    }

    fn number(&self, key: &str) -> u64 {
        self.data.get(key).and_then(|text| text.parse().ok()).unwrap_or_default()
    }
}

fn config_maps(admin: &Client) -> Api<DynamicObject> {
    objects::namespaced::<ConfigMap>(admin, "kube-system")
}

fn node_key(node: &str) -> String {
    format!("{NODE_KEY_PREFIX}{node}")
}

/// Encrypts a keyring. Returns the nonce, followed by the ciphertext.
fn seal(keyring: &Keyring, pki: &Path) -> Result<Vec<u8>, Failure> {
    let nonce = random::<NONCE_LEN>()?;
    let mut buffer = serde_json::to_vec(keyring)?;

    let ciphers = ciphers(pki)?;
    let cipher = ciphers.first().ok_or(CipherError::NoKey)?;
    cipher
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut buffer)
        .map_err(|_| CipherError::Encrypt)?;

    Ok([nonce.as_slice(), buffer.as_slice()].concat())
}

/// Reverses [`seal`]. Returns `None` if `sealed` is damaged, or was encrypted with another key.
fn decrypt(cipher: &LessSafeKey, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, ciphertext) = sealed.split_first_chunk()?;
    let mut buffer = ciphertext.to_vec();
    let plaintext =
        cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut buffer).ok()?;
    Some(plaintext.to_vec())
}

/// Derives one cipher per key in the shared secret file, which holds two keys during a CA rotation. The first
/// cipher encrypts.
fn ciphers(pki: &Path) -> Result<Vec<LessSafeKey>, Failure> {
    let path = pki.join(SHARED_SECRET_FILE);
    let pem = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;

    // Skips the text before the first PEM block.
    pem.split("-----BEGIN").skip(1).map(derive_cipher).collect()
}

fn derive_cipher(secret: &str) -> Result<LessSafeKey, Failure> {
    let extracted = Salt::new(HKDF_SHA256, NAME.as_bytes()).extract(secret.as_bytes());
    let key = extracted.expand(&[], &AES_256_GCM).map_err(|_| CipherError::Derive)?;
    Ok(LessSafeKey::new(key.into()))
}
