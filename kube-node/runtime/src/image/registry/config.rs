//! Parses the k3s `registries.yaml` format. Does no I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use kube_api_values::regexp::{self, Regex};
use kube_api_values::yaml;
use kube_node_seam::RegistryAuth;
use serde::Deserialize;

use super::endpoint::{InvalidEndpoint, RegistryEndpoint};
use super::reference::{ImageReference, MAX_NAME_LEN};

/// The key that matches any registry without its own entry.
const WILDCARD: &str = "*";

/// A parsed `registries.yaml`: mirrors, credentials and TLS settings.
#[derive(Debug, Default)]
pub(super) struct RegistriesConfig {
    mirrors: BTreeMap<String, RegistryMirror>,
    pub(super) hosts: BTreeMap<String, RegistryHostConfig>,
}

/// The credentials and TLS settings for one registry host.
#[derive(Debug, Clone, Default)]
pub(super) struct RegistryHostConfig {
    pub(super) auth: Option<RegistryAuth>,
    pub(super) tls: Option<RegistryTlsConfig>,
}

/// A registry host's TLS settings: server verification and the client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RegistryTlsConfig {
    pub(super) ca_file: Option<PathBuf>,
    pub(super) cert_file: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) insecure_skip_verify: bool,
}

/// An invalid `registries.yaml`. The messages never quote a secret, because they appear in pod events.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    /// The parser's error is not kept as a source, because it may quote a password.
    #[error("{redacted_message}")]
    Yaml { redacted_message: String },
    #[error("auths is not read: move each entry to `configs: {{HOST: {{auth: ENTRY}}}}`")]
    LegacyAuths,
    #[error("{name:?} is neither HOST[:PORT] nor \"*\"")]
    Key { name: String },
    #[error("mirrors.{name:?}: {source}")]
    Endpoint { name: String, source: InvalidEndpoint },
    #[error("mirrors.{name:?}: rewrite: {source}")]
    Rewrite { name: String, source: regexp::Error },
    #[error("configs.{name:?}: auth is not USER:PASSWORD in base64")]
    EncodedAuth { name: String },
    #[error("configs.{name:?}: a password without a username")]
    MissingUsername { name: String },
}

impl RegistriesConfig {
    /// Parses `registries.yaml`.
    pub(super) fn parse(text: &str) -> Result<Self, ConfigError> {
        let document: Option<RegistriesYaml> = yaml::from_str(text)
            .map_err(|error| ConfigError::Yaml { redacted_message: redact_values(&error.to_string()) })?;
        let RegistriesYaml { mirrors, configs, auths } = document.unwrap_or_default();
        if auths.is_some_and(|auths| !auths.is_empty()) {
            return Err(ConfigError::LegacyAuths);
        }

        let mut registries = Self::default();
        for (name, entry) in mirrors.unwrap_or_default() {
            let mirror = RegistryMirror::parse(&name, entry.unwrap_or_default())?;
            registries.mirrors.insert(parse_key(&name)?, mirror);
        }
        for (name, entry) in configs.unwrap_or_default() {
            let RegistryHostEntry { auth, tls } = entry.unwrap_or_default();
            let auth = auth.map(|auth| parse_credentials(&name, auth)).transpose()?;
            registries.hosts.insert(parse_key(&name)?, RegistryHostConfig { auth, tls });
        }
        Ok(registries)
    }

    /// Returns the endpoints to try for an image, in order. The origin registry comes last, without rewrites,
    /// unless it is listed as a mirror.
    pub(super) fn endpoints(&self, reference: &ImageReference) -> Vec<RegistryEndpoint> {
        let origin = RegistryEndpoint::from_reference(reference);
        let Some(mirror) = find(&self.mirrors, reference.registry()) else { return vec![origin] };

        let repository = mirror.rewrite(reference.repository());
        let mut endpoints: Vec<_> = mirror
            .endpoints
            .iter()
            .map(|endpoint| endpoint.to_mirror(reference, &origin, &repository))
            .collect();
        if !endpoints.iter().any(|endpoint| endpoint.is_equivalent(&origin)) {
            endpoints.push(origin);
        }
        endpoints
    }

    /// Returns the settings for an endpoint's own host. A mirror does not get those of its origin registry.
    pub(super) fn host(&self, endpoint: &RegistryEndpoint) -> RegistryHostConfig {
        find(&self.hosts, &endpoint.authority).cloned().unwrap_or_default()
    }
}

/// The mirrors of one registry.
#[derive(Debug)]
struct RegistryMirror {
    endpoints: Vec<RegistryEndpoint>,
    rewrites: Vec<Rewrite>,
}

/// A rule that gives a repository another name on the mirrors.
#[derive(Debug)]
struct Rewrite {
    pattern: Regex,
    replacement: String,
}

impl RegistryMirror {
    fn parse(name: &str, entry: MirrorEntry) -> Result<Self, ConfigError> {
        let mut endpoints = Vec::new();
        for url in entry.endpoint.unwrap_or_default() {
            let endpoint = RegistryEndpoint::parse(&url)
                .map_err(|source| ConfigError::Endpoint { name: name.to_owned(), source })?;
            endpoints.push(endpoint);
        }

        let mut rewrites = Vec::new();
        for (pattern, replacement) in entry.rewrite.unwrap_or_default() {
            let pattern = Regex::new(&pattern)
                .map_err(|source| ConfigError::Rewrite { name: name.to_owned(), source })?;
            rewrites.push(Rewrite { pattern, replacement });
        }
        Ok(Self { endpoints, rewrites })
    }

    /// Applies the first rewrite rule that matches.
    fn rewrite(&self, repository: &str) -> String {
        match self.rewrites.iter().find(|rule| rule.pattern.is_match(repository)) {
            Some(rule) => rule.pattern.replace_all(repository, &rule.replacement),
            None => repository.to_owned(),
        }
    }
}

/// The file as it is written. Everything is optional, because a YAML key without a value is `null`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegistriesYaml {
    mirrors: Option<BTreeMap<String, Option<MirrorEntry>>>,
    configs: Option<BTreeMap<String, Option<RegistryHostEntry>>>,
    /// An older place for credentials, which generated files often have empty.
    auths: Option<BTreeMap<String, serde::de::IgnoredAny>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct MirrorEntry {
    endpoint: Option<Vec<String>>,
    rewrite: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegistryHostEntry {
    auth: Option<RegistryAuthEntry>,
    tls: Option<RegistryTlsConfig>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RegistryAuthEntry {
    username: Option<String>,
    password: Option<String>,
    /// `USER:PASSWORD` in base64. It is used only if there is no `username`.
    auth: Option<String>,
    #[serde(alias = "identitytoken")]
    identity_token: Option<String>,
    token: Option<String>,
}

/// Returns the entry for a host, or else the wildcard entry.
fn find<'a, T>(entries: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    entries.get(&canonical_host(host)).or_else(|| entries.get(WILDCARD))
}

/// Gives all spellings of a host the same key, including the several names of Docker Hub.
fn canonical_host(host: &str) -> String {
    let lowercase = host.to_lowercase();
    match lowercase.trim_suffix(":443") {
        "registry-1.docker.io" | "index.docker.io" => "docker.io".to_owned(),
        host => host.to_owned(),
    }
}

/// Validates and normalizes a config key, which is `HOST[:PORT]` or `*`. A leading scheme is a common,
/// unambiguous mistake and is ignored.
fn parse_key(name: &str) -> Result<String, ConfigError> {
    let host = name.split_once("://").map_or(name, |(_, host)| host).trim_end_matches('/');
    if host != WILDCARD && !resembles_host(host) {
        return Err(ConfigError::Key { name: name.to_owned() });
    }
    Ok(canonical_host(host))
}

/// Checks only the length and the characters, which suffices to refuse a pattern or a path.
fn resembles_host(text: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte))
}

fn parse_credentials(name: &str, entry: RegistryAuthEntry) -> Result<RegistryAuth, ConfigError> {
    let mut auth = RegistryAuth {
        username: entry.username.unwrap_or_default(),
        password: entry.password.unwrap_or_default(),
        identity_token: entry.identity_token.unwrap_or_default(),
        registry_token: entry.token.unwrap_or_default(),
    };

    let encoded = entry.auth.unwrap_or_default();
    if auth.username.is_empty() && !encoded.is_empty() {
        let (username, password) =
            decode_login(&encoded).ok_or_else(|| ConfigError::EncodedAuth { name: name.to_owned() })?;
        auth.username = username;
        auth.password = password;
    }

    if auth.username.is_empty() && !auth.password.is_empty() {
        return Err(ConfigError::MissingUsername { name: name.to_owned() });
    }
    Ok(auth)
}

/// Decodes `USER:PASSWORD` from base64. A trailing newline, as `echo` adds it, is not part of the password.
fn decode_login(encoded: &str) -> Option<(String, String)> {
    let bytes = STANDARD.decode(encoded.trim()).ok()?;
    let text = str::from_utf8(&bytes).ok()?;
    let (username, password) = text.trim_end_matches('\n').split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

/// Redacts values from a parse error, because YAML reads `{password:secret}` as a field name.
fn redact_values(message: &str) -> String {
    let mut parts = Vec::new();
    for (index, part) in message.split('`').enumerate() {
        // Every second part is between backticks, and so is quoted from the file.
        let is_quoted = index % 2 == 1;
        match part.split_once([':', '=', ' ']) {
            Some((name, _)) if is_quoted => parts.push(format!("{name}…")),
            _ => parts.push(part.to_owned()),
        }
    }
    parts.join("`")
}

#[cfg(test)]
mod tests;
