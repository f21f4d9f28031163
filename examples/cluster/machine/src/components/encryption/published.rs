//! Distributes the keyring between control plane nodes through a ConfigMap. The keyring is encrypted with a
//! secret that every control plane node has but that is not in the store.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{Failure, objects};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use serde_json::json;

use crate::state::keyring::{Keyring, random};

/// The name of the ConfigMap in `kube-system`.
pub(crate) const NAME: &str = "cluster-encryption";
/// The file, relative to `pki`, from which the ConfigMap's encryption key is derived.
const SHARED_SECRET_FILE: &str = "front-proxy/ca.key";

/// The ConfigMap's contents: the encrypted keyring (`sealed`), its `generation`, and the generation that each
/// node's API server has loaded.
#[derive(PartialEq)]
pub(crate) struct PublishedKeyring {
    data: BTreeMap<String, String>,
    resource_version: Option<String>,
}

/// Derives one cipher per key in the shared secret file, which holds two keys during a CA rotation. The first
/// cipher encrypts.
fn ciphers(pki: &Path) -> Result<Vec<LessSafeKey>, Failure> {
    let path = pki.join(SHARED_SECRET_FILE);
    let secrets = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;

    let cipher = |secret: &str| {
        let extracted = Salt::new(HKDF_SHA256, NAME.as_bytes()).extract(secret.as_bytes());
        Ok(LessSafeKey::new(
            extracted.expand(&[], &AES_256_GCM).map_err(|_| "failed to derive a key")?.into(),
        ))
    };

    secrets.split("-----BEGIN").skip(1).map(cipher).collect()
}

impl PublishedKeyring {
    pub(crate) fn from_config_map(map: &ConfigMap) -> Option<Self> {
        Some(Self { data: map.data.clone()?, resource_version: map.metadata.resource_version.clone() })
    }

    pub(crate) async fn get(admin: &Client) -> Result<Option<Self>, Failure> {
        let map = objects::namespaced::<ConfigMap>(admin, "kube-system").get_opt(NAME).await?;
        Ok(map.map(|map| Self {
            data: serde_json::from_value(map.data["data"].clone()).unwrap_or_default(),
            resource_version: map.metadata.resource_version,
        }))
    }

    /// Publishes `keyring`. Fails with a conflict if the ConfigMap has changed since `before` was read.
    pub(crate) async fn put(
        admin: &Client,
        before: Option<&Self>,
        keyring: &Keyring,
        pki: &Path,
    ) -> Result<(), Failure> {
        let nonce = random::<NONCE_LEN>()?;
        let mut text = serde_json::to_vec(keyring)?;

        let ciphers = ciphers(pki)?;
        let sealed = ciphers
            .first()
            .ok_or_else(|| format!("pki/{SHARED_SECRET_FILE} holds no key"))?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text);
        sealed.map_err(|_| "failed to encrypt the keys")?;

        let data = json!({"generation": keyring.generation.to_string(), "sealed": STANDARD.encode([&nonce[..], &text].concat())});
        let map = json!({"metadata": {"name": NAME, "resourceVersion": before.map(|before| &before.resource_version)}, "data": data});

        let maps = objects::namespaced::<ConfigMap>(admin, "kube-system");
        match before {
            Some(_) => maps.patch(NAME, &PatchParams::default(), &Patch::Merge(map)).await?,
            None => maps.create(&Default::default(), &serde_json::from_value(map)?).await?,
        };
        Ok(())
    }

    pub(crate) async fn confirm(admin: &Client, node: &str, generation: u64) -> Result<(), Failure> {
        let patch = Patch::Merge(json!({"data": {format!("node.{node}"): generation.to_string()}}));
        Ok(objects::namespaced::<ConfigMap>(admin, "kube-system")
            .patch(NAME, &PatchParams::default(), &patch)
            .await
            .map(drop)?)
    }

    pub(crate) fn open(&self, pki: &Path) -> Result<Keyring, Failure> {
        let sealed = STANDARD.decode(self.data.get("sealed").map_or("", String::as_str))?;
        let text = ciphers(pki)?.iter().find_map(|cipher| {
            let (nonce, text) = sealed.split_first_chunk()?;
            cipher
                .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text.to_vec())
                .ok()
                .map(|text| text.to_vec())
        });

        Ok(serde_json::from_slice(&text.ok_or_else(|| {
            format!("pki/{SHARED_SECRET_FILE} does not decrypt the ConfigMap kube-system/{NAME}")
        })?)?)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.number("generation")
    }

    pub(crate) fn confirmed_by(&self, node: &str) -> u64 {
        self.number(&format!("node.{node}"))
    }

    /// Whether any node has loaded the published keys.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.data.keys().any(|key| key.starts_with("node.") && self.number(key) == self.generation())
    }

    fn number(&self, key: &str) -> u64 {
        self.data.get(key).and_then(|text| text.parse().ok()).unwrap_or_default()
    }
}
