//! Parses the k3s `registries.yaml` format. Does no I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use kube_api_values::regexp::Regex;
use kube_api_values::yaml;
use kube_node_seam::RegistryAuth;
use serde::Deserialize;

use super::endpoint::RegistryEndpoint;
use super::reference::ImageReference;

/// The key that matches any registry without its own entry.
const WILDCARD: &str = "*";
/// The hostnames of Docker Hub.
const DOCKER_HUB_HOSTS: [&str; 3] = ["docker.io", "registry-1.docker.io", "index.docker.io"];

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
    auth: Option<String>,
    #[serde(alias = "identitytoken")]
    identity_token: Option<String>,
    token: Option<String>,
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

/// The credentials and TLS settings for one registry host.
#[derive(Debug, Clone, Default)]
pub(super) struct RegistryHostConfig {
    pub(super) auth: Option<RegistryAuth>,
    pub(super) tls: Option<RegistryTlsConfig>,
}

#[derive(Debug)]
struct RegistryMirror {
    endpoints: Vec<RegistryEndpoint>,
    rewrites: Vec<(Regex, String)>,
}

/// A parsed `registries.yaml`: mirrors, credentials and TLS settings.
#[derive(Debug, Default)]
pub(super) struct RegistriesConfig {
    mirrors: BTreeMap<String, RegistryMirror>,
    pub(super) hosts: BTreeMap<String, RegistryHostConfig>,
}

impl RegistriesConfig {
    /// Parses `registries.yaml`. Errors never quote the file, because they appear in pod events and the file
    /// contains passwords.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let document: Option<RegistriesYaml> =
            yaml::from_str(text).map_err(|error| redact_values(&error.to_string()))?;
        let RegistriesYaml { mirrors, configs, auths } = document.unwrap_or_default();
        if auths.is_some_and(|auths| !auths.is_empty()) {
            return Err("auths is not read: move each entry to `configs: {HOST: {auth: ENTRY}}`".to_owned());
        }

        let mut registries = Self::default();
        for (name, entry) in mirrors.into_iter().flatten() {
            let mirror =
                mirror(entry.unwrap_or_default()).map_err(|cause| format!("mirrors.{name:?}: {cause}"))?;
            registries.mirrors.insert(parse_key(&name)?, mirror);
        }
        for (name, entry) in configs.into_iter().flatten() {
            let RegistryHostEntry { auth, tls } = entry.unwrap_or_default();
            let auth =
                auth.map(credentials).transpose().map_err(|cause| format!("configs.{name:?}: {cause}"))?;
            registries.hosts.insert(parse_key(&name)?, RegistryHostConfig { auth, tls });
        }
        Ok(registries)
    }

    /// Returns the endpoints to try for an image, in order. The origin registry comes last, without rewrites,
    /// unless it is listed as a mirror.
    pub(super) fn endpoints(&self, reference: &ImageReference) -> Vec<RegistryEndpoint> {
        let origin = RegistryEndpoint::from_reference(reference);
        let Some(mirror) = find(&self.mirrors, reference.registry()) else { return vec![origin] };
        let rewrite = mirror.rewrites.iter().find(|(pattern, _)| pattern.is_match(reference.repository()));
        let repository = rewrite.map_or(reference.repository().to_owned(), |(pattern, to)| {
            pattern.replace_all(reference.repository(), to)
        });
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

    pub(super) fn host(&self, endpoint: &RegistryEndpoint) -> RegistryHostConfig {
        find(&self.hosts, &endpoint.authority).cloned().unwrap_or_default()
    }
}

fn find<'a, T>(entries: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    entries.get(&canonical_host(host)).or_else(|| entries.get(WILDCARD))
}

fn canonical_host(host: &str) -> String {
    let host = host.to_lowercase();
    let host = host.trim_suffix(":443");
    if DOCKER_HUB_HOSTS.contains(&host) { DOCKER_HUB_HOSTS[0] } else { host }.to_owned()
}

/// Validates and normalizes a config key, which is `HOST[:PORT]` or `*`. A leading scheme is a common,
/// unambiguous mistake and is ignored.
fn parse_key(name: &str) -> Result<String, String> {
    let host = name.split_once("://").map_or(name, |(_, host)| host).trim_end_matches('/');
    match host == WILDCARD || super::reference::is_registry(host) {
        true => Ok(canonical_host(host)),
        false => Err(format!("{name:?} is neither HOST[:PORT] nor \"*\"")),
    }
}

fn mirror(entry: MirrorEntry) -> Result<RegistryMirror, String> {
    let rewrite = |(pattern, to): (String, String)| {
        Ok((Regex::new(&pattern).map_err(|error| format!("rewrite: {error}"))?, to))
    };
    Ok(RegistryMirror {
        endpoints: entry
            .endpoint
            .iter()
            .flatten()
            .map(|url| RegistryEndpoint::parse(url))
            .collect::<Result<_, String>>()?,
        rewrites: entry.rewrite.into_iter().flatten().map(rewrite).collect::<Result<_, String>>()?,
    })
}

fn credentials(entry: RegistryAuthEntry) -> Result<RegistryAuth, &'static str> {
    let mut username = entry.username.unwrap_or_default();
    let mut password = entry.password.unwrap_or_default();
    if let Some(packed) = entry.auth.filter(|packed| username.is_empty() && !packed.is_empty()) {
        let pair = STANDARD
            .decode(packed.trim())
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or_default();
        let pair =
            pair.trim_end_matches('\n').split_once(':').ok_or("auth is not USER:PASSWORD in base64")?;
        username = pair.0.to_owned();
        password = pair.1.to_owned();
    }
    if username.is_empty() && !password.is_empty() {
        return Err("a password without a username");
    }
    let identity_token = entry.identity_token.unwrap_or_default();
    let registry_token = entry.token.unwrap_or_default();
    Ok(RegistryAuth { username, password, identity_token, registry_token })
}

/// Redacts values from a parse error, because YAML reads `{password:secret}` as a field name.
fn redact_values(error: &str) -> String {
    let cut = |(number, part): (usize, &str)| match part.split_once([':', '=', ' ']) {
        Some((name, _)) if number % 2 == 1 => format!("{name}…"),
        _ => part.to_owned(),
    };
    Vec::from_iter(error.split('`').enumerate().map(cut)).join("`")
}

#[cfg(test)]
mod tests;
