//! Who encrypts which resource.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_compat::base64;

use super::chain::{Chain, Keys, Named, Provider, several};
use super::config::{self, Configuration};
use super::kms::Kms;
use super::{Cipher, aes, check, secretbox};

/// Group and plural, each `*` for any.
pub(super) type Resource = (String, String);

/// What a resource is called in the file: `secrets`, `deployments.apps`, `*.apps`, `*.` for the core group.
pub(super) fn resource(name: &str) -> Resource {
    let (plural, group) = name.split_once('.').unwrap_or((name, ""));
    (group.to_owned(), plural.to_owned())
}

/// A configuration that is in effect.
#[derive(Debug, Default)]
pub(super) struct Rules(HashMap<Resource, Chain>);

impl Rules {
    /// Reads a file, and begins to use the key management services that it names.
    pub(super) async fn read(text: &[u8]) -> Result<Self, String> {
        let configuration = Configuration::parse(text)?;
        let errors: Vec<String> = check::validate(&configuration).iter().map(ToString::to_string).collect();
        if !errors.is_empty() {
            return Err(format!("error while parsing file: {}", several(&errors)));
        }
        let built = Self::build(&configuration).await;
        built.map_err(|error| format!("error while building transformers: {error}"))
    }

    async fn build(configuration: &Configuration) -> Result<Self, String> {
        let mut rules: HashMap<Resource, Chain> = HashMap::new();
        for entry in &configuration.resources {
            let mut chain = Chain::default();
            for one in &entry.providers {
                chain.0.push(Arc::new(provider(one).await?));
            }
            for name in &entry.resources {
                let resource = resource(name);
                let wider = [(resource.0.clone(), "*".to_owned()), ("*".to_owned(), "*".to_owned())];
                if let Some((group, _)) = wider.iter().find(|earlier| rules.contains_key(*earlier)) {
                    let earlier = format!("*.{group}");
                    return Err(format!("resource {name:?} is masked by earlier rule {earlier:?}"));
                }
                rules.entry(resource).or_default().0.extend(chain.0.iter().cloned());
            }
        }
        Ok(Self(rules))
    }

    /// Who encrypts what lies under a key of the store; nobody if no rule is about it.
    pub(super) fn of(&self, key: &[u8]) -> Option<&Chain> {
        let mut parts = std::str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split('/');
        let (group, plural) = (parts.next()?, parts.next()?);
        let group = if group == "core" { "" } else { group };
        let rule = |group: &str, plural: &str| self.0.get(&(group.to_owned(), plural.to_owned()));
        rule(group, plural).or_else(|| rule(group, "*")).or_else(|| rule("*", "*"))
    }

    /// Whether every key management service can be used; `None`: there is none.
    pub(super) fn health(&self) -> Option<bool> {
        let services = self.0.values().flat_map(|chain| &chain.0).filter_map(|provider| provider.service());
        services.map(Kms::is_healthy).reduce(|a, b| a && b)
    }
}

type Make = fn(&[u8]) -> Result<Box<dyn Cipher>, String>;

async fn provider(config: &config::Provider) -> Result<Provider, String> {
    let kinds: [(_, _, _, Make); 3] = [
        (&config.aesgcm, "k8s:enc:aesgcm:v1:", "AES", aes::gcm),
        (&config.aescbc, "k8s:enc:aescbc:v1:", "AES", aes::cbc),
        (&config.secretbox, "k8s:enc:secretbox:v1:", "Secretbox", secretbox::secretbox),
    ];
    for (keys, prefix, called, make) in kinds {
        if let Some(keys) = keys {
            return Ok(Provider::Keys(Keys { prefix, called, keys: ciphers(keys, make)? }));
        }
    }
    match &config.kms {
        Some(service) => Kms::start(service).await.map(Provider::Kms),
        None => Ok(Provider::Identity),
    }
}

fn ciphers(keys: &config::Keys, make: Make) -> Result<Vec<Named>, String> {
    let cipher = |key: &config::Key| {
        let named =
            |error: String| format!("error while creating cipher for named key {}: {error}", key.name);
        let secret = base64::decode(&key.secret).map_err(|error| named(error.to_string()))?;
        Ok((format!("{}:", key.name), make(&secret).map_err(named)?))
    };
    keys.keys.iter().map(cipher).collect()
}
