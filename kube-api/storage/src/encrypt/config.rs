//! Parses the `EncryptionConfiguration` file.

use kube_api_schema::decode::{self, MediaType};
use serde::Deserialize;

use super::error::ParseError;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct EncryptionConfiguration {
    api_version: String,
    kind: String,
    #[serde(default)]
    pub(super) resources: Vec<ResourceConfiguration>,
}

/// A list of resources and the providers that encrypt them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ResourceConfiguration {
    #[serde(default)]
    pub(super) resources: Vec<String>,
    #[serde(default)]
    pub(super) providers: Vec<ProviderConfiguration>,
}

/// One entry of `providers`. Exactly one field must be set.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct ProviderConfiguration {
    pub(super) aesgcm: Option<KeysConfiguration>,
    pub(super) aescbc: Option<KeysConfiguration>,
    pub(super) secretbox: Option<KeysConfiguration>,
    pub(super) identity: Option<IdentityConfiguration>,
    pub(super) kms: Option<KmsConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IdentityConfiguration {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeysConfiguration {
    #[serde(default)]
    pub(super) keys: Vec<KeyConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyConfiguration {
    #[serde(default)]
    pub(super) name: String,
    /// The base64-encoded key.
    #[serde(default)]
    pub(super) secret: String,
}

/// The configuration of a KMS provider.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct KmsConfiguration {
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

impl EncryptionConfiguration {
    pub(super) fn parse(text: &[u8]) -> Result<Self, ParseError> {
        let decoded = decode::decode(text, MediaType::Yaml)?;
        if let Some(duplicate) = decoded.duplicates.first() {
            return Err(ParseError::DuplicateKey(duplicate.clone()));
        }

        let config: Self = serde_json::from_value(decoded.value)?;
        if config.api_version != "apiserver.config.k8s.io/v1" || config.kind != "EncryptionConfiguration" {
            return Err(ParseError::UnknownKind { kind: config.kind, version: config.api_version });
        }
        Ok(config)
    }
}
