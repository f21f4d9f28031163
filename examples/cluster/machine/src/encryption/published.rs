//! The keys on their way between machines: a ConfigMap, sealed with a secret that all of the control plane have and the store has not.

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

use super::keyring::{Keyring, random};

/// In `kube-system`.
pub(crate) const NAME: &str = "cluster-encryption";
/// That secret, below `pki`.
const SHARED: &str = "front-proxy/ca.key";

/// The ConfigMap: `sealed`, its `generation`, and for each node the generation that its API server has loaded.
#[derive(PartialEq)]
pub(crate) struct Published {
    data: BTreeMap<String, String>,
    version: Option<String>,
}

/// One for each key in that file, which has two while the CAs are rotated. The first seals.
fn ciphers(pki: &Path) -> Result<Vec<LessSafeKey>, Failure> {
    let path = pki.join(SHARED);
    let secrets = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let cipher = |secret: &str| {
        let extracted = Salt::new(HKDF_SHA256, NAME.as_bytes()).extract(secret.as_bytes());
        Ok(LessSafeKey::new(
            extracted.expand(&[], &AES_256_GCM).map_err(|_| "failed to derive a key")?.into(),
        ))
    };
    secrets.split("-----BEGIN").skip(1).map(cipher).collect()
}

impl Published {
    pub(crate) fn of(map: &ConfigMap) -> Option<Self> {
        Some(Self { data: map.data.clone()?, version: map.metadata.resource_version.clone() })
    }

    pub(crate) async fn get(admin: &Client) -> Result<Option<Self>, Failure> {
        let map = objects::namespaced::<ConfigMap>(admin, "kube-system").get_opt(NAME).await?;
        Ok(map.map(|map| Self {
            data: serde_json::from_value(map.data["data"].clone()).unwrap_or_default(),
            version: map.metadata.resource_version,
        }))
    }

    /// Publishes `keyring`, unless somebody has changed what was there `before`.
    pub(crate) async fn put(
        admin: &Client,
        before: Option<&Self>,
        keyring: &Keyring,
        pki: &Path,
    ) -> Result<(), Failure> {
        let (nonce, mut text) = (random::<NONCE_LEN>()?, serde_json::to_vec(keyring)?);
        let ciphers = ciphers(pki)?;
        let sealed = ciphers
            .first()
            .ok_or_else(|| format!("pki/{SHARED} holds no key"))?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text);
        sealed.map_err(|_| "failed to encrypt the keys")?;
        let data = json!({"generation": keyring.generation.to_string(), "sealed": STANDARD.encode([&nonce[..], &text].concat())});
        let map = json!({"metadata": {"name": NAME, "resourceVersion": before.map(|before| &before.version)}, "data": data});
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
        Ok(serde_json::from_slice(
            &text.ok_or_else(|| format!("pki/{SHARED} does not decrypt the ConfigMap kube-system/{NAME}"))?,
        )?)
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
