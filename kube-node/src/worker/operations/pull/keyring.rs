//! Matches registry credentials to images, without I/O.
//!
//! A pull secret is keyed by registry patterns such as `registry.example.com:5000/team`. A pattern matches an
//! image if the ports are equal, every host label matches (`*`, `?` and `[a-z]` match within one label, never
//! across labels), and the image's path starts with the pattern's path in whole segments. Upstream compares
//! path prefixes by character, so `…/team` also matches `…/team-b`; here a password is never sent to a
//! repository that was not named. The most specific patterns come first.

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use glob::Pattern;
use k8s_openapi::api::core::v1::Secret;
use kube_node_seam::image_name::normalize;
use serde_json::{Map, Value};

use super::credential::PullCredential;
use crate::seam::RegistryAuth;

/// Docker Hub's legacy host name, under which Docker clients still store its credentials.
const LEGACY_DOCKER_HUB: &str = "index.docker.io";
/// A base64 decoder with optional padding, as upstream.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns the credentials in `secrets` that match an image, in the order to try them.
pub(super) fn matching(secrets: &[Secret], image: &str) -> Vec<PullCredential> {
    let all = secrets.iter().flat_map(|secret| entries(secret).into_iter().map(move |entry| (entry, secret)));
    select(all, image, PullCredential::from_secret)
}

/// Returns whether a registry pattern, from a Secret or a plugin's `matchImages`, matches a normalized image name.
pub(super) fn matches_image(pattern: &str, image: &str) -> bool {
    pattern_matches(&normalize_pattern(pattern), image)
}

/// Selects the entries (registry pattern, credentials and source) that match an image, best match first.
pub(super) fn select<S: Copy>(
    entries: impl IntoIterator<Item = ((String, Value), S)>,
    image: &str,
    credential: impl Fn(RegistryAuth, S) -> PullCredential,
) -> Vec<PullCredential> {
    let mut patterns: Vec<(String, (Value, S))> = entries
        .into_iter()
        .map(|((pattern, entry), source)| (normalize_pattern(&pattern), (entry, source)))
        .collect();
    // Sort the registry patterns in reverse, which puts a longer path before its prefix, and a letter before
    // an asterisk. The sort is stable, so Secrets with the same pattern keep the pod's order.
    patterns.sort_by(|(one, _), (other, _)| other.cmp(one));
    let image = normalize(image);
    let auths = |is_match: &dyn Fn(&str) -> bool| -> Vec<PullCredential> {
        let matched = patterns.iter().filter(|(pattern, _)| is_match(pattern));
        matched.filter_map(|(_, (entry, source))| Some(credential(parse_auth(entry)?, *source))).collect()
    };
    let found = auths(&|pattern| pattern_matches(pattern, &image));
    match found.is_empty() && image.starts_with("docker.io/") {
        true => auths(&|pattern| pattern == LEGACY_DOCKER_HUB),
        false => found,
    }
}

/// Returns the registry entries of a `dockerconfigjson` or `dockercfg` Secret. A Secret of any other type has
/// none, whatever its data.
fn entries(secret: &Secret) -> Map<String, Value> {
    let parse = |key: &str| {
        let bytes = secret.data.as_ref()?.get(key)?;
        serde_json::from_slice::<Value>(&bytes.0).ok()
    };
    let entries = match secret.type_.as_deref() {
        Some("kubernetes.io/dockerconfigjson") => {
            parse(".dockerconfigjson").and_then(|mut config| config.get_mut("auths").map(Value::take))
        }
        Some("kubernetes.io/dockercfg") => parse(".dockercfg"),
        _ => None,
    };
    match entries {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}

/// Normalizes a registry pattern by removing the scheme and the API version path that old clients add.
fn normalize_pattern(pattern: &str) -> String {
    let pattern = pattern.strip_prefix("https://").or(pattern.strip_prefix("http://")).unwrap_or(pattern);
    let (host, path) = pattern.split_once('/').unwrap_or((pattern, ""));
    let path =
        ["v1", "v2"].iter().find_map(|version| path.strip_prefix(version)?.strip_prefix('/')).unwrap_or(path);
    format!("{host}/{path}").trim_end_matches('/').to_owned()
}

/// Returns whether a normalized registry pattern matches an image.
fn pattern_matches(pattern: &str, image: &str) -> bool {
    let (pattern, path) = pattern.split_once('/').unwrap_or((pattern, ""));
    let (registry, repository) = image.split_once('/').unwrap_or((image, ""));
    let (host, port) = host_and_port(pattern);
    let (image_host, image_port) = host_and_port(registry);
    let end = repository.strip_prefix(path);
    port == image_port
        && host_matches(host, image_host)
        && end.is_some_and(|end| path.is_empty() || end.is_empty() || end.starts_with(['/', ':', '@']))
}

fn host_and_port(authority: &str) -> (&str, &str) {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host, port),
        _ => (authority, ""),
    }
}

fn host_matches(pattern: &str, host: &str) -> bool {
    // A bracketed IPv6 address is not a glob pattern.
    if pattern.starts_with('[') || pattern == host {
        return pattern == host;
    }
    let patterns = pattern.split('.');
    let labels = host.split('.');
    let is_match = |(pattern, label): (&str, &str)| Pattern::new(pattern).is_ok_and(|p| p.matches(label));
    patterns.clone().count() == labels.clone().count() && patterns.zip(labels).all(is_match)
}

/// Parses a Docker config entry. The `auth` field, which encodes user and password together, takes
/// precedence over `username` and `password`.
fn parse_auth(entry: &Value) -> Option<RegistryAuth> {
    let field = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let encoded = field("auth").split_ascii_whitespace().collect::<String>();
    let decoded = BASE64.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let (username, password) = match decoded.as_deref().and_then(|pair| pair.split_once(':')) {
        Some((user, password)) => (user.to_owned(), password.to_owned()),
        None => (field("username"), field("password")),
    };
    let identity_token = field("identitytoken");
    let auth = RegistryAuth { username, password, identity_token, ..RegistryAuth::default() };
    (!auth.username.is_empty() || !auth.identity_token.is_empty()).then_some(auth)
}

#[cfg(test)]
mod tests;
