//! Host names, in the forms in which routing compares them.

use std::borrow::Cow;

/// Normalizes a host for rule matching: lower case, without port or trailing dot.
pub(crate) fn normalize_host(host: &str) -> Cow<'_, str> {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(host, |(address, _)| address),
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    let name = name.trim_suffix('.');
    // Most hosts are in lower case already, and need no copy.
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

/// Converts a hostname to a routing table key: lower case, without a leading `*`.
pub(crate) fn host_key(host: &str) -> String {
    host.trim_prefix('*').to_lowercase()
}

/// Returns the table keys that can match a host, most specific first: the host itself, its wildcards, then
/// the empty catch-all key.
pub(crate) fn matching_host_keys(host: &str) -> impl Iterator<Item = &str> {
    let wildcards = host.match_indices('.').filter_map(|(index, _)| host.get(index..));
    std::iter::once(host).filter(|host| !host.is_empty()).chain(wildcards).chain([""])
}
