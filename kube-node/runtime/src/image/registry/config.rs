//! k3s's `registries.yaml`. Pure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use kube_api_compat::regexp::Regex;
use kube_api_compat::yaml;
use kube_node_seam::RegistryAuth;
use serde::Deserialize;

use super::endpoint::Endpoint;
use super::reference::Reference;

/// The key for every registry that has none of its own.
const ANY: &str = "*";
/// Docker Hub's names.
const HUB: [&str; 3] = ["docker.io", "registry-1.docker.io", "index.docker.io"];

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    mirrors: Option<BTreeMap<String, Option<MirrorEntry>>>,
    configs: Option<BTreeMap<String, Option<HostEntry>>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct MirrorEntry {
    endpoint: Option<Vec<String>>,
    rewrite: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct HostEntry {
    auth: Option<AuthEntry>,
    tls: Option<Tls>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AuthEntry {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
    #[serde(alias = "identitytoken")]
    identity_token: Option<String>,
    token: Option<String>,
}

/// How a host's certificate is verified, and which one it is shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Tls {
    pub(super) ca_file: Option<PathBuf>,
    pub(super) cert_file: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) insecure_skip_verify: bool,
}

/// What is said about one host.
#[derive(Debug, Clone, Default)]
pub(super) struct Host {
    pub(super) auth: Option<RegistryAuth>,
    pub(super) tls: Option<Tls>,
}

#[derive(Debug)]
struct Mirror {
    endpoints: Vec<Endpoint>,
    rewrites: Vec<(Regex, String)>,
}

/// Mirrors, credentials and TLS settings.
#[derive(Debug, Default)]
pub(super) struct Registries {
    mirrors: BTreeMap<String, Mirror>,
    pub(super) hosts: BTreeMap<String, Host>,
}

impl Registries {
    /// The error quotes no lines, since it ends up in pods' events and the file has passwords.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let document: Option<Document> =
            yaml::from_str(text).map_err(|error| without_values(&error.to_string()))?;
        let (Document { mirrors, configs }, mut registries) = (document.unwrap_or_default(), Self::default());
        for (name, entry) in mirrors.into_iter().flatten() {
            let mirror =
                mirror(entry.unwrap_or_default()).map_err(|cause| format!("mirrors.{name:?}: {cause}"))?;
            registries.mirrors.insert(key(&name)?, mirror);
        }
        for (name, entry) in configs.into_iter().flatten() {
            let HostEntry { auth, tls } = entry.unwrap_or_default();
            let auth =
                auth.map(credentials).transpose().map_err(|cause| format!("configs.{name:?}: {cause}"))?;
            registries.hosts.insert(key(&name)?, Host { auth, tls });
        }
        Ok(registries)
    }

    /// Where an image is looked for, in order. The registry itself comes last, with the name unchanged, unless it is listed.
    pub(super) fn endpoints(&self, reference: &Reference) -> Vec<Endpoint> {
        let own = Endpoint::of_registry(reference);
        let Some(mirror) = find(&self.mirrors, reference.registry()) else { return vec![own] };
        let rewrite = mirror.rewrites.iter().find(|(pattern, _)| pattern.is_match(reference.repository()));
        let repository = rewrite.map_or(reference.repository().to_owned(), |(pattern, to)| {
            pattern.replace_all(reference.repository(), to)
        });
        let mut endpoints: Vec<_> = mirror
            .endpoints
            .iter()
            .map(|endpoint| endpoint.mirroring(reference, &own, &repository))
            .collect();
        if !endpoints.iter().any(|endpoint| endpoint.stands_for(&own)) {
            endpoints.push(own);
        }
        endpoints
    }

    pub(super) fn host(&self, endpoint: &Endpoint) -> Host {
        find(&self.hosts, &endpoint.authority).cloned().unwrap_or_default()
    }
}

fn find<'a, T>(entries: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    entries.get(&canonical(host)).or_else(|| entries.get(ANY))
}

fn canonical(host: &str) -> String {
    let host = host.to_lowercase();
    let host = host.strip_suffix(":443").unwrap_or(&host);
    if HUB.contains(&host) { HUB[0] } else { host }.to_owned()
}

/// A key is a host with its port, or `*`. A scheme before it is a common slip with one meaning.
fn key(name: &str) -> Result<String, String> {
    let host = name.split_once("://").map_or(name, |(_, host)| host).trim_end_matches('/');
    match host == ANY || super::reference::is_registry(host) {
        true => Ok(canonical(host)),
        false => Err(format!("{name:?} is neither HOST[:PORT] nor \"*\"")),
    }
}

fn mirror(entry: MirrorEntry) -> Result<Mirror, String> {
    let rewrite = |(pattern, to): (String, String)| {
        Ok((Regex::new(&pattern).map_err(|error| format!("rewrite: {error}"))?, to))
    };
    Ok(Mirror {
        endpoints: entry
            .endpoint
            .iter()
            .flatten()
            .map(|url| Endpoint::parse(url))
            .collect::<Result<_, String>>()?,
        rewrites: entry.rewrite.into_iter().flatten().map(rewrite).collect::<Result<_, String>>()?,
    })
}

fn credentials(entry: AuthEntry) -> Result<RegistryAuth, &'static str> {
    let (mut username, mut password) =
        (entry.username.unwrap_or_default(), entry.password.unwrap_or_default());
    if let Some(packed) = entry.auth.filter(|packed| username.is_empty() && !packed.is_empty()) {
        let pair = STANDARD
            .decode(packed.trim())
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or_default();
        let pair =
            pair.trim_end_matches('\n').split_once(':').ok_or("auth is not USER:PASSWORD in base64")?;
        (username, password) = (pair.0.to_owned(), pair.1.to_owned());
    }
    if username.is_empty() && !password.is_empty() {
        return Err("a password without a username");
    }
    let (identity_token, registry_token) =
        (entry.identity_token.unwrap_or_default(), entry.token.unwrap_or_default());
    Ok(RegistryAuth { username, password, identity_token, registry_token })
}

/// `{password:secret}` reads as a field of that name.
fn without_values(error: &str) -> String {
    let cut = |(number, part): (usize, &str)| match part.split_once([':', '=', ' ']) {
        Some((name, _)) if number % 2 == 1 => format!("{name}…"),
        _ => part.to_owned(),
    };
    Vec::from_iter(error.split('`').enumerate().map(cut)).join("`")
}

#[cfg(test)]
mod tests;
