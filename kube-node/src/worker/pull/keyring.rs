//! Which credentials are meant for which registry. Pure.
//!
//! A pull secret names places: `registry.example.com:5000/team`. One is meant for an image when the ports are equal, every label of the host
//! matches (`*`, `?` and `[a-z]` stand for parts of one label, never for several), and the image's path begins with the place's, by whole
//! segments. Upstream compares paths by letters, so that `…/team` opens `…/team-b` too; here nobody gets a password who was not named. The
//! most specific places come first.

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use glob::Pattern;
use k8s_openapi::api::core::v1::Secret;
use kube_node_seam::image_name::normalize;
use serde_json::{Map, Value};

use super::credential::Credential;
use crate::seam::RegistryAuth;

/// Docker Hub's first address, under which its clients still keep its credentials.
const OLD_HUB: &str = "index.docker.io";
/// Padding is optional, as upstream has it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The credentials in `secrets` that are meant for an image, those to try first first.
pub(super) fn matching(secrets: &[Secret], image: &str) -> Vec<Credential> {
    let all = secrets.iter().flat_map(|secret| entries(secret).into_iter().map(move |entry| (entry, secret)));
    select(all, image, Credential::of_secret)
}

/// Whether a place, as a secret or a plugin's `matchImages` has it, is meant for an image with this normalized name.
pub(super) fn is_meant(place: &str, image: &str) -> bool {
    covers(&cleaned(place), image)
}

/// Of places with their credentials and their source, those that are meant for an image, best match first.
pub(super) fn select<S: Copy>(
    entries: impl IntoIterator<Item = ((String, Value), S)>,
    image: &str,
    credential: impl Fn(RegistryAuth, S) -> Credential,
) -> Vec<Credential> {
    let mut places: Vec<(String, (Value, S))> =
        entries.into_iter().map(|((place, entry), source)| (cleaned(&place), (entry, source))).collect();
    // A longer path comes before its beginning, and a letter before an asterisk. Secrets with one place stay in the pod's order.
    places.sort_by(|(one, _), (other, _)| other.cmp(one));
    let image = normalize(image);
    let auths = |is_meant: &dyn Fn(&str) -> bool| -> Vec<Credential> {
        let meant = places.iter().filter(|(place, _)| is_meant(place));
        meant.filter_map(|(_, (entry, source))| Some(credential(auth(entry)?, *source))).collect()
    };
    let found = auths(&|place| covers(place, &image));
    match found.is_empty() && image.starts_with("docker.io/") {
        true => auths(&|place| place == OLD_HUB),
        false => found,
    }
}

/// Places and credentials of a secret of one of the two kinds for this; others have none, whatever is in them.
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

/// A place without what does not tell it from others: the scheme, and the protocol's version, which old clients put there.
fn cleaned(place: &str) -> String {
    let place = place.strip_prefix("https://").or(place.strip_prefix("http://")).unwrap_or(place);
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let path =
        ["v1", "v2"].iter().find_map(|version| path.strip_prefix(version)?.strip_prefix('/')).unwrap_or(path);
    format!("{host}/{path}").trim_end_matches('/').to_owned()
}

/// Whether a place is one that the image is in.
fn covers(place: &str, image: &str) -> bool {
    let (place, path) = place.split_once('/').unwrap_or((place, ""));
    let (registry, repository) = image.split_once('/').unwrap_or((image, ""));
    let ((host, port), (wanted, wanted_port)) = (host_and_port(place), host_and_port(registry));
    let end = repository.strip_prefix(path);
    port == wanted_port
        && matches(host, wanted)
        && end.is_some_and(|end| path.is_empty() || end.is_empty() || end.starts_with(['/', ':', '@']))
}

fn host_and_port(authority: &str) -> (&str, &str) {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host, port),
        _ => (authority, ""),
    }
}

fn matches(pattern: &str, host: &str) -> bool {
    // An address in brackets is no pattern.
    if pattern.starts_with('[') || pattern == host {
        return pattern == host;
    }
    let (patterns, labels) = (pattern.split('.'), host.split('.'));
    let is_match = |(pattern, label): (&str, &str)| Pattern::new(pattern).is_ok_and(|p| p.matches(label));
    patterns.clone().count() == labels.clone().count() && patterns.zip(labels).all(is_match)
}

/// `auth` holds user and password together and counts more than each by itself.
fn auth(entry: &Value) -> Option<RegistryAuth> {
    let word = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let packed = word("auth").split_ascii_whitespace().collect::<String>();
    let unpacked = BASE64.decode(packed).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let (username, password) = match unpacked.as_deref().and_then(|pair| pair.split_once(':')) {
        Some((user, password)) => (user.to_owned(), password.to_owned()),
        None => (word("username"), word("password")),
    };
    let identity_token = word("identitytoken");
    let auth = RegistryAuth { username, password, identity_token, ..RegistryAuth::default() };
    (!auth.username.is_empty() || !auth.identity_token.is_empty()).then_some(auth)
}

#[cfg(test)]
mod tests;
