//! Upstream's keys: a built-in resource is a folder right below the prefix, mostly of its own name.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_store::{KeyValue, RangeRequest, Store};

use super::{PREFIX, Translation};

const RENAMED: [(&str, &str); 5] = [
    ("endpoints", "services/endpoints"),
    ("ingresses", "ingress"),
    ("nodes", "minions"),
    ("replicationcontrollers", "controllers"),
    ("services", "services/specs"),
];
/// Groups that upstream keeps as it does custom resources: in a folder of the group, and as JSON.
pub(super) const EXTENSIONS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];

type Folders = HashMap<Vec<u8>, Vec<u8>>;

/// Upstream's folders by ours, and ours by upstream's.
static FOLDERS: LazyLock<[Folders; 2]> = LazyLock::new(|| {
    let kinds = Level::ALL.iter().flat_map(|level| Kinds::at(*level).iter());
    let stored = kinds.map(|kind| &kind.storage).filter(|it| !EXTENSIONS.contains(&&*it.group));
    let pairs = stored.map(|it| {
        let (group, plural) = (if it.group.is_empty() { "core" } else { &it.group }, &*it.plural);
        let theirs = RENAMED.iter().find(|(known, _)| *known == plural).map_or(plural, |(_, folder)| folder);
        (format!("/{group}/{plural}").into_bytes(), format!("/{theirs}").into_bytes())
    });
    let theirs: Folders = pairs.collect();
    let ours = theirs.iter().map(|(ours, theirs)| (theirs.clone(), ours.clone())).collect();
    [theirs, ours]
});

/// The keys of a stock cluster with this `--etcd-prefix`.
#[derive(Debug, Clone)]
pub struct Keys {
    prefix: Bytes,
}

impl Keys {
    /// Those of the stock cluster below `prefix`, if there is one: each has namespaces.
    ///
    /// # Errors
    /// If this server's own objects lie there too: it would show only one of two clusters.
    pub async fn detect(store: &dyn Store, prefix: &str) -> Result<Option<Self>> {
        let first = async |folder: &str| {
            let request = RangeRequest::prefix(format!("{prefix}/{folder}/")).with_limit(1).keys_only();
            store.range(request).await.map(|found| found.kvs.into_iter().next())
        };
        let Some(theirs) = first("namespaces").await? else { return Ok(None) };
        let Some(ours) = first("core").await? else {
            return Ok(Some(Self { prefix: prefix.to_owned().into() }));
        };
        Err(Error::Unavailable(format!(
            "the store holds both a stock Kubernetes cluster's objects, such as {}, and this server's, such as {}; nothing was written. \
            Delete the keys of one of the two",
            theirs.key.escape_ascii(),
            ours.key.escape_ascii()
        )))
    }
}

/// Replaces a key's prefix, and the folder of one or two parts after it if that is known.
fn moved(key: &Bytes, from: &[u8], to: &[u8], folders: &Folders) -> Bytes {
    let Some(rest) = key.strip_prefix(from) else { return key.clone() };
    let slashes = memchr::memchr_iter(b'/', rest).skip(1).take(2);
    // The end of a folder's range has a `0` in place of the slash.
    let mut ends = slashes.chain(rest.ends_with(b"0").then(|| rest.len() - 1));
    let found = ends.find_map(|end| Some((folders.get(&rest[..end])?.as_slice(), &rest[end..])));
    let (folder, rest) = found.unwrap_or((&[], rest));
    [to, folder, rest].concat().into()
}

impl Translation for Keys {
    fn key(&self, key: &Bytes) -> Bytes {
        moved(key, PREFIX.as_bytes(), &self.prefix, &FOLDERS[0])
    }

    fn read(&self, found: &mut KeyValue) {
        found.key = moved(&found.key, &self.prefix, PREFIX.as_bytes(), &FOLDERS[1]);
    }
}

/// Whether one of our keys is that of a resource which upstream stores as protobuf.
pub(super) fn is_built_in(key: &[u8]) -> bool {
    let rest = key.strip_prefix(PREFIX.as_bytes()).unwrap_or_default();
    memchr::memchr_iter(b'/', rest).nth(2).is_some_and(|end| FOLDERS[0].contains_key(&rest[..end]))
}

/// Whether a key is that of an object: its folder is an API group.
pub(super) fn is_object(key: &[u8]) -> bool {
    is_built_in(key) || key.split(|byte| *byte == b'/').nth(2).is_some_and(|folder| folder.contains(&b'.'))
}
