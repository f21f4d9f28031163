//! Maps resources to their encryption providers.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_values::base64;

use super::chain::{EncryptionProvider, NamedCipher, ProviderChain, StaticKeyProvider, aggregate_errors};
use super::config::{self, EncryptionConfiguration};
use super::kms::KmsProvider;
use super::tasks::EncryptionTasks;
use super::{Cipher, aes, secretbox, validation};

/// An API group and a plural resource name, where `*` matches any.
pub(super) type GroupResourcePattern = (String, String);

/// Parses a resource name from the configuration: `secrets`, `deployments.apps`, `*.apps`, or `*.` for the
/// core group.
pub(super) fn parse_resource(name: &str) -> GroupResourcePattern {
    let (plural, group) = name.split_once('.').unwrap_or((name, ""));
    (group.to_owned(), plural.to_owned())
}

/// The provider chain of each resource in the active encryption configuration.
#[derive(Debug, Default)]
pub(super) struct EncryptionRules(HashMap<GroupResourcePattern, ProviderChain>);

impl EncryptionRules {
    /// Parses and validates a configuration file, and starts its KMS providers.
    pub(super) async fn from_config(text: &[u8], tasks: &EncryptionTasks) -> Result<Self, String> {
        let configuration = EncryptionConfiguration::parse(text)?;
        let errors: Vec<String> =
            validation::validate(&configuration).iter().map(ToString::to_string).collect();
        if !errors.is_empty() {
            return Err(format!("error while parsing file: {}", aggregate_errors(&errors)));
        }
        let built = Self::build(&configuration, tasks).await;
        built.map_err(|error| format!("error while building transformers: {error}"))
    }

    async fn build(configuration: &EncryptionConfiguration, tasks: &EncryptionTasks) -> Result<Self, String> {
        let mut rules: HashMap<GroupResourcePattern, ProviderChain> = HashMap::new();
        for entry in &configuration.resources {
            let mut chain = ProviderChain::default();
            for provider_config in &entry.providers {
                chain.0.push(Arc::new(build_provider(provider_config, tasks).await?));
            }
            for name in &entry.resources {
                let resource = parse_resource(name);
                let wildcards = [(resource.0.clone(), "*".to_owned()), ("*".to_owned(), "*".to_owned())];
                if let Some((group, _)) = wildcards.iter().find(|earlier| rules.contains_key(*earlier)) {
                    let earlier = format!("*.{group}");
                    return Err(format!("resource {name:?} is masked by earlier rule {earlier:?}"));
                }
                rules.entry(resource).or_default().0.extend(chain.0.iter().cloned());
            }
        }
        Ok(Self(rules))
    }

    /// Returns the provider chain for a storage key, or `None` if no rule matches.
    pub(super) fn chain_for_key(&self, key: &[u8]) -> Option<&ProviderChain> {
        let mut parts = std::str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split('/');
        let group = parts.next()?;
        let plural = parts.next()?;
        let group = if group == "core" { "" } else { group };
        // There are few rules, and a hash lookup would allocate its key for every stored object.
        let rule = |group: &str, plural: &str| {
            self.0
                .iter()
                .find(|(pattern, _)| pattern.0 == group && pattern.1 == plural)
                .map(|(_, chain)| chain)
        };
        rule(group, plural).or_else(|| rule(group, "*")).or_else(|| rule("*", "*"))
    }

    /// Returns whether every KMS provider is healthy, or `None` if there are none.
    pub(super) fn health(&self) -> Option<bool> {
        self.kms_providers().into_iter().map(KmsProvider::is_healthy).reduce(|a, b| a && b)
    }

    pub(super) fn kms_providers(&self) -> Vec<&KmsProvider> {
        self.0.values().flat_map(|chain| &chain.0).filter_map(|provider| provider.kms()).collect()
    }
}

type CipherConstructor = fn(&[u8]) -> Result<Box<dyn Cipher>, String>;

async fn build_provider(
    config: &config::ProviderConfiguration,
    tasks: &EncryptionTasks,
) -> Result<EncryptionProvider, String> {
    let kinds: [(_, _, _, CipherConstructor); 3] = [
        (&config.aesgcm, "k8s:enc:aesgcm:v1:", "AES", aes::gcm),
        (&config.aescbc, "k8s:enc:aescbc:v1:", "AES", aes::cbc),
        (&config.secretbox, "k8s:enc:secretbox:v1:", "Secretbox", secretbox::secretbox),
    ];
    for (keys, prefix, transformer_name, make) in kinds {
        if let Some(keys) = keys {
            return Ok(EncryptionProvider::StaticKeys(StaticKeyProvider {
                prefix,
                transformer_name,
                keys: build_ciphers(keys, make)?,
            }));
        }
    }
    match &config.kms {
        Some(service) => KmsProvider::start(service, tasks).await.map(EncryptionProvider::Kms),
        None => Ok(EncryptionProvider::Identity),
    }
}

fn build_ciphers(
    keys: &config::KeysConfiguration,
    make: CipherConstructor,
) -> Result<Vec<NamedCipher>, String> {
    let cipher = |key: &config::KeyConfiguration| {
        let named =
            |error: String| format!("error while creating cipher for named key {}: {error}", key.name);
        let secret = base64::decode(&key.secret).map_err(|error| named(error.to_string()))?;
        Ok((format!("{}:", key.name), make(&secret).map_err(named)?))
    };
    keys.keys.iter().map(cipher).collect()
}
