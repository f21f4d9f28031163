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

/// One entry of a Docker configuration.
struct KeyringEntry<S> {
    /// The normalized registry pattern.
    pattern: String,
    /// The entry's `auth`, `username` and other fields.
    fields: Value,
    /// The origin of the entry, which is returned with its credentials.
    source: S,
}

impl<S> KeyringEntry<S> {
    fn new(pattern: &str, fields: Value, source: S) -> Self {
        Self { pattern: normalize_pattern(pattern), fields, source }
    }
}

/// Returns the credentials in `secrets` that match an image, in the order to try them.
pub(super) fn matching(secrets: &[Secret], image: &str) -> Vec<PullCredential> {
    let mut entries = Vec::new();
    for secret in secrets {
        for (pattern, fields) in secret_entries(secret) {
            entries.push(KeyringEntry::new(&pattern, fields, secret));
        }
    }
    select(entries, image)
        .into_iter()
        .map(|(auth, secret)| PullCredential::from_secret(auth, secret))
        .collect()
}

/// Returns the credentials that match an image, in the order to try them. `entries` is keyed by registry pattern.
pub(super) fn matching_auths(entries: Map<String, Value>, image: &str) -> Vec<RegistryAuth> {
    let entries =
        entries.into_iter().map(|(pattern, fields)| KeyringEntry::new(&pattern, fields, ())).collect();
    select(entries, image).into_iter().map(|(auth, ())| auth).collect()
}

/// Returns whether a registry pattern, from a Secret or a plugin's `matchImages`, matches a normalized image name.
pub(super) fn matches_image(pattern: &str, image: &str) -> bool {
    pattern_matches(&normalize_pattern(pattern), image)
}

/// Returns the credentials and source of each entry that matches an image, best match first.
fn select<S: Copy>(mut entries: Vec<KeyringEntry<S>>, image: &str) -> Vec<(RegistryAuth, S)> {
    // Sort the registry patterns in reverse, which puts a longer path before its prefix, and a letter before
    // an asterisk. The sort is stable, so Secrets with the same pattern keep the pod's order.
    entries.sort_by(|one, other| other.pattern.cmp(&one.pattern));

    let image = normalize(image);
    let found = auths_where(&entries, |pattern| pattern_matches(pattern, &image));
    if found.is_empty() && image.starts_with("docker.io/") {
        return auths_where(&entries, |pattern| pattern == LEGACY_DOCKER_HUB);
    }
    found
}

fn auths_where<S: Copy>(
    entries: &[KeyringEntry<S>],
    is_match: impl Fn(&str) -> bool,
) -> Vec<(RegistryAuth, S)> {
    let mut auths = Vec::new();
    for entry in entries {
        if is_match(&entry.pattern)
            && let Some(auth) = parse_auth(&entry.fields)
        {
            auths.push((auth, entry.source));
        }
    }
    auths
}

/// Returns the registry entries of a `dockerconfigjson` or `dockercfg` Secret. A Secret that is malformed or of
/// any other type has none, whatever its data.
fn secret_entries(secret: &Secret) -> Map<String, Value> {
    let entries = match secret.type_.as_deref() {
        Some("kubernetes.io/dockerconfigjson") => parse_data(secret, ".dockerconfigjson")
            .and_then(|mut config| config.get_mut("auths").map(Value::take)),
        Some("kubernetes.io/dockercfg") => parse_data(secret, ".dockercfg"),
        _ => None,
    };
    match entries {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}

fn parse_data(secret: &Secret, key: &str) -> Option<Value> {
    let bytes = secret.data.as_ref()?.get(key)?;
    serde_json::from_slice(&bytes.0).ok()
}

/// Normalizes a registry pattern by removing the scheme and the API version path that old clients add.
fn normalize_pattern(pattern: &str) -> String {
    let pattern = pattern.strip_prefix("https://").or(pattern.strip_prefix("http://")).unwrap_or(pattern);
    let (host, path) = pattern.split_once('/').unwrap_or((pattern, ""));
    let path = path.strip_prefix("v1/").or(path.strip_prefix("v2/")).unwrap_or(path);
    format!("{host}/{path}").trim_end_matches('/').to_owned()
}

/// Returns whether a normalized registry pattern matches an image.
fn pattern_matches(pattern: &str, image: &str) -> bool {
    let pattern = RegistryAddress::parse(pattern);
    let image = RegistryAddress::parse(image);
    pattern.port == image.port
        && host_matches(pattern.host, image.host)
        && path_matches(pattern.path, image.path)
}

/// The parts of a registry pattern or an image name: `HOST[:PORT][/PATH]`.
struct RegistryAddress<'a> {
    host: &'a str,
    port: Option<&'a str>,
    path: &'a str,
}

impl<'a> RegistryAddress<'a> {
    fn parse(text: &'a str) -> Self {
        let (authority, path) = text.split_once('/').unwrap_or((text, ""));

        // The last colon may also be part of an IPv6 address.
        if let Some((host, port)) = authority.rsplit_once(':')
            && port.bytes().all(|byte| byte.is_ascii_digit())
        {
            return Self { host, port: Some(port).filter(|port| !port.is_empty()), path };
        }
        Self { host: authority, port: None, path }
    }
}

fn host_matches(pattern: &str, host: &str) -> bool {
    if pattern == host {
        return true;
    }
    // A bracketed IPv6 address is not a glob pattern.
    if pattern.starts_with('[') {
        return false;
    }

    let globs = pattern.split('.');
    let labels = host.split('.');
    globs.clone().count() == labels.clone().count()
        && globs.zip(labels).all(|(glob, label)| Pattern::new(glob).is_ok_and(|glob| glob.matches(label)))
}

/// Returns whether `path` starts with the whole segments of `prefix`. A tag or digest also ends a segment.
fn path_matches(prefix: &str, path: &str) -> bool {
    let Some(rest) = path.strip_prefix(prefix) else { return false };
    prefix.is_empty() || rest.is_empty() || rest.starts_with(['/', ':', '@'])
}

/// Parses a Docker config entry. Returns `None` if it has neither a user nor an identity token.
fn parse_auth(entry: &Value) -> Option<RegistryAuth> {
    let field = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();

    // The `auth` field takes precedence over `username` and `password`.
    let (username, password) =
        decode_auth(&field("auth")).unwrap_or_else(|| (field("username"), field("password")));
    let identity_token = field("identitytoken");
    if username.is_empty() && identity_token.is_empty() {
        return None;
    }
    Some(RegistryAuth { username, password, identity_token, ..RegistryAuth::default() })
}

/// Decodes the `auth` field, which is `USER:PASSWORD` in base64. Returns `None` if it has another form.
fn decode_auth(encoded: &str) -> Option<(String, String)> {
    let encoded: String = encoded.split_ascii_whitespace().collect();
    let decoded = String::from_utf8(BASE64.decode(encoded).ok()?).ok()?;
    let (username, password) = decoded.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests;
