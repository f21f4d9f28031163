//! Translates storage keys to upstream's etcd layout, where a built-in resource lies directly under the
//! prefix, usually by its plural name.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use kube_api_http::BuildError;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_store::{KeyValue, RangeRequest, Store};

use super::{PREFIX, StoreTranslation};

/// The resources whose key prefix upstream is not their plural name, each with that prefix.
const LEGACY_RESOURCE_PREFIXES: [(&str, &str); 5] = [
    ("endpoints", "services/endpoints"),
    ("ingresses", "ingress"),
    ("nodes", "minions"),
    ("replicationcontrollers", "controllers"),
    ("services", "services/specs"),
];
/// API groups that upstream stores like custom resources: under the group's name, and as JSON.
pub(super) const EXTENSION_GROUPS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];

type ResourcePrefixMap = HashMap<Vec<u8>, Vec<u8>>;

/// The key prefixes of the built-in resources, such as `/core/nodes` here and `/minions` upstream.
#[derive(Default)]
struct ResourcePrefixes {
    to_upstream: ResourcePrefixMap,
    from_upstream: ResourcePrefixMap,
}

static RESOURCE_PREFIXES: LazyLock<ResourcePrefixes> = LazyLock::new(|| {
    let mut prefixes = ResourcePrefixes::default();
    for kind in Level::ALL.iter().flat_map(|level| Kinds::at(*level).iter()) {
        let group = if kind.storage.group.is_empty() { "core" } else { &kind.storage.group };
        if EXTENSION_GROUPS.contains(&group) {
            continue;
        }

        let plural = &*kind.storage.plural;
        let legacy = LEGACY_RESOURCE_PREFIXES.iter().find(|(resource, _)| *resource == plural);
        let directory = legacy.map_or(plural, |(_, directory)| directory);

        let ours = format!("/{group}/{plural}").into_bytes();
        let theirs = format!("/{directory}").into_bytes();
        prefixes.to_upstream.insert(ours.clone(), theirs.clone());
        prefixes.from_upstream.insert(theirs, ours);
    }
    prefixes
});

/// Translates storage keys for an upstream cluster with the given `--etcd-prefix`.
#[derive(Debug, Clone)]
pub struct UpstreamKeyTranslation {
    prefix: Bytes,
}

impl UpstreamKeyTranslation {
    /// Returns the key translation if the store holds an upstream cluster under `prefix`, which is detected
    /// by its namespaces.
    ///
    /// # Errors
    /// Fails if the store also holds this server's own keys, because only one of the two clusters would be visible.
    pub async fn detect(store: &dyn Store, prefix: &str) -> Result<Option<Self>, BuildError> {
        let Some(theirs) = first_key(store, format!("{prefix}/namespaces/")).await? else { return Ok(None) };
        let Some(ours) = first_key(store, format!("{prefix}/core/")).await? else {
            return Ok(Some(Self { prefix: prefix.to_owned().into() }));
        };
        Err(BuildError::IncompatibleData(format!(
            "the store holds both a stock Kubernetes cluster's objects, such as {}, and this server's, such as {}; nothing was written. \
            Delete the keys of one of the two",
            theirs.key.escape_ascii(),
            ours.key.escape_ascii()
        )))
    }
}

async fn first_key(store: &dyn Store, prefix: String) -> kube_store::Result<Option<KeyValue>> {
    let found = store.range(RangeRequest::prefix(prefix).with_limit(1).keys_only()).await?;
    Ok(found.kvs.into_iter().next())
}

/// Replaces a key's prefix, and also the following one- or two-segment resource prefix if it is in the map.
fn translate_key(key: &Bytes, from: &[u8], to: &[u8], prefixes: &ResourcePrefixMap) -> Bytes {
    let Some(rest) = key.strip_prefix(from) else { return key.clone() };

    for end in memchr::memchr_iter(b'/', rest).skip(1).take(2) {
        if let Some(resource) = prefixes.get(&rest[..end]) {
            return [to, resource, &rest[end..]].concat().into();
        }
    }

    // The end key of a prefix range has `0`, the byte after `/`, in place of the trailing slash.
    if let Some(resource) = rest.strip_suffix(b"0")
        && let Some(resource) = prefixes.get(resource)
    {
        return [to, resource, b"0"].concat().into();
    }
    [to, rest].concat().into()
}

impl StoreTranslation for UpstreamKeyTranslation {
    fn key(&self, key: &Bytes) -> Bytes {
        translate_key(key, PREFIX.as_bytes(), &self.prefix, &RESOURCE_PREFIXES.to_upstream)
    }

    fn read(&self, found: &mut KeyValue) {
        found.key =
            translate_key(&found.key, &self.prefix, PREFIX.as_bytes(), &RESOURCE_PREFIXES.from_upstream);
    }
}

/// Returns whether one of this server's keys belongs to a resource that upstream stores as protobuf.
pub(super) fn is_built_in(key: &[u8]) -> bool {
    let rest = key.strip_prefix(PREFIX.as_bytes()).unwrap_or_default();
    let Some(end_of_resource) = memchr::memchr_iter(b'/', rest).nth(2) else { return false };
    RESOURCE_PREFIXES.to_upstream.contains_key(&rest[..end_of_resource])
}

/// Returns whether a key belongs to an API object, that is, whether its first segment after the prefix is an
/// API group.
pub(super) fn is_object_key(key: &[u8]) -> bool {
    let group = key.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
    is_built_in(key) || group.contains(&b'.')
}
