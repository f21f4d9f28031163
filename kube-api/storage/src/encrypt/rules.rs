//! Maps resources to their encryption providers.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_values::base64;

use super::chain::{EncryptionProvider, NamedCipher, ProviderChain, StaticKeyProvider};
use super::config::{EncryptionConfiguration, KeysConfiguration, ProviderConfiguration};
use super::error::{BuildError, CipherError, ConfigError};
use super::kms::KmsProvider;
use super::tasks::EncryptionTasks;
use super::{Cipher, aes, secretbox, validation};

/// An API group and a plural resource name, where `*` matches any.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ResourcePattern {
    pub(super) group: String,
    pub(super) plural: String,
}

impl ResourcePattern {
    /// Parses a resource name from the configuration: `secrets`, `deployments.apps`, `*.apps`, or `*.` for the
    /// core group.
    pub(super) fn parse(name: &str) -> Self {
        let (plural, group) = name.split_once('.').unwrap_or((name, ""));
        Self { group: group.to_owned(), plural: plural.to_owned() }
    }

    /// Whether this is a wildcard that matches all resources of `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.plural == "*" && (self.group == "*" || self.group == other.group)
    }
}

/// The provider chain of each resource in the active encryption configuration.
#[derive(Debug, Default)]
pub(super) struct EncryptionRules {
    chains: HashMap<ResourcePattern, ProviderChain>,
}

impl EncryptionRules {
    /// Parses and validates a configuration file, and starts its KMS providers.
    pub(super) async fn from_config(text: &[u8], tasks: &EncryptionTasks) -> Result<Self, ConfigError> {
        let configuration = EncryptionConfiguration::parse(text).map_err(ConfigError::Parse)?;
        let errors = validation::validate(&configuration);
        if !errors.is_empty() {
            return Err(ConfigError::Invalid(errors));
        }
        Self::build(&configuration, tasks).await.map_err(ConfigError::Build)
    }

    async fn build(
        configuration: &EncryptionConfiguration,
        tasks: &EncryptionTasks,
    ) -> Result<Self, BuildError> {
        let mut rules = Self::default();
        for entry in &configuration.resources {
            let mut providers = Vec::new();
            for config in &entry.providers {
                providers.push(Arc::new(build_provider(config, tasks).await?));
            }

            for name in &entry.resources {
                let resource = ResourcePattern::parse(name);
                // The first matching rule of the file applies, so one after a wildcard would never be used.
                for group in [resource.group.as_str(), "*"] {
                    if rules.find(group, "*").is_some() {
                        return Err(BuildError::MaskedResource {
                            resource: name.clone(),
                            rule: format!("*.{group}"),
                        });
                    }
                }
                rules.chains.entry(resource).or_default().providers.extend_from_slice(&providers);
            }
        }
        Ok(rules)
    }

    /// Returns the provider chain for a storage key, or `None` if no rule matches.
    pub(super) fn chain_for_key(&self, key: &[u8]) -> Option<&ProviderChain> {
        let mut segments = std::str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split('/');
        let group = segments.next()?;
        let plural = segments.next()?;
        let group = if group == "core" { "" } else { group };

        self.find(group, plural).or_else(|| self.find(group, "*")).or_else(|| self.find("*", "*"))
    }

    /// Returns the chain of exactly this pattern.
    fn find(&self, group: &str, plural: &str) -> Option<&ProviderChain> {
        // There are few rules, and a hash lookup would allocate its key for every stored object.
        let (_, chain) =
            self.chains.iter().find(|(pattern, _)| pattern.group == group && pattern.plural == plural)?;
        Some(chain)
    }

    /// Returns whether every KMS provider is healthy, or `None` if there are none.
    pub(super) fn health(&self) -> Option<bool> {
        let providers = self.kms_providers();
        if providers.is_empty() {
            return None;
        }
        Some(providers.into_iter().all(KmsProvider::is_healthy))
    }

    pub(super) fn kms_providers(&self) -> Vec<&KmsProvider> {
        self.chains
            .values()
            .flat_map(|chain| &chain.providers)
            .filter_map(|provider| provider.kms())
            .collect()
    }
}

/// Creates the provider of a validated entry, which sets exactly one of its fields.
async fn build_provider(
    config: &ProviderConfiguration,
    tasks: &EncryptionTasks,
) -> Result<EncryptionProvider, BuildError> {
    let provider = if let Some(keys) = &config.aesgcm {
        StaticKeyProvider {
            prefix: "k8s:enc:aesgcm:v1:",
            transformer_name: "AES",
            keys: build_ciphers(keys, aes::gcm)?,
        }
    } else if let Some(keys) = &config.aescbc {
        StaticKeyProvider {
            prefix: "k8s:enc:aescbc:v1:",
            transformer_name: "AES",
            keys: build_ciphers(keys, aes::cbc)?,
        }
    } else if let Some(keys) = &config.secretbox {
        StaticKeyProvider {
            prefix: "k8s:enc:secretbox:v1:",
            transformer_name: "Secretbox",
            keys: build_ciphers(keys, secretbox::secretbox)?,
        }
    } else if let Some(kms) = &config.kms {
        return Ok(EncryptionProvider::Kms(KmsProvider::start(kms, tasks).await?));
    } else {
        return Ok(EncryptionProvider::Identity);
    };
    Ok(EncryptionProvider::StaticKeys(provider))
}

type CipherConstructor = fn(&[u8]) -> Result<Box<dyn Cipher>, CipherError>;

fn build_ciphers(
    config: &KeysConfiguration,
    new_cipher: CipherConstructor,
) -> Result<Vec<NamedCipher>, BuildError> {
    let mut ciphers = Vec::new();
    for key in &config.keys {
        let name = &key.name;
        let secret = base64::decode(&key.secret)
            .map_err(|error| BuildError::KeyEncoding { name: name.clone(), error })?;
        let cipher = new_cipher(&secret).map_err(|error| BuildError::Key { name: name.clone(), error })?;
        ciphers.push(NamedCipher { prefix: format!("{name}:"), cipher });
    }
    Ok(ciphers)
}
