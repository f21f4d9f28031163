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

/// Resource prefix maps: from this server's to upstream's, and the reverse.
static RESOURCE_PREFIXES: LazyLock<[ResourcePrefixMap; 2]> = LazyLock::new(|| {
    let kinds = Level::ALL.iter().flat_map(|level| Kinds::at(*level).iter());
    let stored = kinds.map(|kind| &kind.storage).filter(|it| !EXTENSION_GROUPS.contains(&&*it.group));
    let pairs = stored.map(|it| {
        let group = if it.group.is_empty() { "core" } else { &it.group };
        let plural = &*it.plural;
        let theirs = LEGACY_RESOURCE_PREFIXES
            .iter()
            .find(|(known, _)| *known == plural)
            .map_or(plural, |(_, folder)| folder);
        (format!("/{group}/{plural}").into_bytes(), format!("/{theirs}").into_bytes())
    });
    let theirs: ResourcePrefixMap = pairs.collect();
    let ours = theirs.iter().map(|(ours, theirs)| (theirs.clone(), ours.clone())).collect();
    [theirs, ours]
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
        let first = async |resource_prefix: &str| {
            let request =
                RangeRequest::prefix(format!("{prefix}/{resource_prefix}/")).with_limit(1).keys_only();
            store.range(request).await.map(|found| found.kvs.into_iter().next())
        };
        let Some(theirs) = first("namespaces").await? else { return Ok(None) };
        let Some(ours) = first("core").await? else {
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

/// Replaces a key's prefix, and also the following one- or two-segment resource prefix if it is in the map.
fn translate_key(key: &Bytes, from: &[u8], to: &[u8], prefixes: &ResourcePrefixMap) -> Bytes {
    let Some(rest) = key.strip_prefix(from) else { return key.clone() };
    let slashes = memchr::memchr_iter(b'/', rest).skip(1).take(2);
    // The end key of a prefix range has `0`, the byte after `/`, in place of the trailing slash.
    let mut ends = slashes.chain(rest.ends_with(b"0").then(|| rest.len() - 1));
    let found = ends.find_map(|end| Some((prefixes.get(&rest[..end])?.as_slice(), &rest[end..])));
    let (resource_prefix, rest) = found.unwrap_or((&[], rest));
    [to, resource_prefix, rest].concat().into()
}

impl StoreTranslation for UpstreamKeyTranslation {
    fn key(&self, key: &Bytes) -> Bytes {
        translate_key(key, PREFIX.as_bytes(), &self.prefix, &RESOURCE_PREFIXES[0])
    }

    fn read(&self, found: &mut KeyValue) {
        found.key = translate_key(&found.key, &self.prefix, PREFIX.as_bytes(), &RESOURCE_PREFIXES[1]);
    }
}

/// Returns whether one of this server's keys belongs to a resource that upstream stores as protobuf.
pub(super) fn is_built_in(key: &[u8]) -> bool {
    let rest = key.strip_prefix(PREFIX.as_bytes()).unwrap_or_default();
    memchr::memchr_iter(b'/', rest).nth(2).is_some_and(|end| RESOURCE_PREFIXES[0].contains_key(&rest[..end]))
}

/// Returns whether a key belongs to an API object, that is, whether its first segment after the prefix is an
/// API group.
pub(super) fn is_object_key(key: &[u8]) -> bool {
    is_built_in(key)
        || key
            .split(|byte| *byte == b'/')
            .nth(2)
            .is_some_and(|resource_prefix| resource_prefix.contains(&b'.'))
}
