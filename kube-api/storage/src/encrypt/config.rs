//! The file: an `EncryptionConfiguration`.

use kube_api_schema::decode;
use kube_api_schema::decode::MediaType;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default)]
    pub(super) resources: Vec<Resources>,
}

/// Some resources, and who encrypts them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Resources {
    #[serde(default)]
    pub(super) resources: Vec<String>,
    #[serde(default)]
    pub(super) providers: Vec<Provider>,
}

/// Exactly one of these.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct Provider {
    pub(super) aesgcm: Option<Keys>,
    pub(super) aescbc: Option<Keys>,
    pub(super) secretbox: Option<Keys>,
    pub(super) identity: Option<Identity>,
    pub(super) kms: Option<Service>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Identity {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Keys {
    #[serde(default)]
    pub(super) keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Key {
    #[serde(default)]
    pub(super) name: String,
    /// In base64.
    #[serde(default)]
    pub(super) secret: String,
}

/// A key management service.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Service {
    #[serde(default = "v1")]
    pub(super) api_version: String,
    #[serde(default)]
    pub(super) name: String,
    pub(super) cachesize: Option<i64>,
    #[serde(default)]
    pub(super) endpoint: String,
    #[serde(default = "three_seconds")]
    pub(super) timeout: String,
}

fn v1() -> String {
    "v1".to_owned()
}

fn three_seconds() -> String {
    "3s".to_owned()
}

impl Configuration {
    pub(super) fn parse(text: &[u8]) -> Result<Self, String> {
        let wrong = |error: &dyn std::fmt::Display| {
            format!(
                "error while parsing file: error decoding encryption provider configuration file: {error}"
            )
        };
        let decoded = decode::decode(text, MediaType::Yaml).map_err(|error| wrong(&error))?;
        if let Some(twice) = decoded.duplicates.first() {
            return Err(wrong(&format!("key {twice:?} already set in map")));
        }
        let found: Self = serde_json::from_value(decoded.value).map_err(|error| wrong(&error))?;
        if found.api_version != "apiserver.config.k8s.io/v1" || found.kind != "EncryptionConfiguration" {
            let (version, kind) = (&found.api_version, &found.kind);
            return Err(wrong(&format!("no kind {kind:?} is registered for version {version:?}")));
        }
        Ok(found)
    }
}
