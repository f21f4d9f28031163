//! Classifies stored keys and values by whether this server or upstream's kube-apiserver wrote them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_store::KeyValue;

use crate::encrypt::ENCRYPTED_PREFIX;
use crate::stock::StoreTranslation;

/// Key prefixes under `/registry/` that upstream names differently from their resource, such as `minions` for
/// nodes.
const UPSTREAM_RENAMED_DIRS: [&str; 4] = ["minions", "controllers", "ingress", "podsecuritypolicy"];
/// Key prefixes under `/registry/` that hold no objects: those that upstream or kine also use, and `level`
/// for the cluster's Kubernetes version.
const NON_OBJECT_DIRS: [&str; 5] = ["health", "level", "masterleases", "peerserverleases", "ranges"];
/// The magic prefixes of protobuf and CBOR values.
const BINARY_MAGIC: [&[u8]; 2] = [b"k8s\0", b"\xd9\xd9\xf7"];

/// The key directories directly under `/registry/`. This server uses API groups; upstream uses resource
/// names, or groups that contain a dot.
#[derive(Debug)]
pub(super) struct KnownKeyDirectories<'k> {
    native: BTreeSet<&'k str>,
    upstream: BTreeSet<&'k str>,
}

impl<'k> KnownKeyDirectories<'k> {
    pub(super) fn new(kinds: &'k Kinds) -> Self {
        let groups = kinds.iter().chain(Kinds::at(Level::V1_35).iter()).map(|kind| &*kind.storage.group);
        let resources = Kinds::at(Level::V1_35).iter().map(|kind| &*kind.plural);
        Self {
            native: groups.chain(["core"]).collect(),
            upstream: resources.chain(UPSTREAM_RENAMED_DIRS).collect(),
        }
    }
}

/// The number of keys in a category, with the first key as an example.
#[derive(Debug, Default)]
struct KeyCategoryCount {
    count: usize,
    first: Bytes,
}

impl KeyCategoryCount {
    fn add(&mut self, key: &Bytes) {
        if self.count == 0 {
            self.first = key.clone();
        }
        self.count += 1;
    }
}

impl std::fmt::Display for KeyCategoryCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} key(s) such as {}", self.count, self.first.escape_ascii())
    }
}

/// A resource's key prefix, and the encryption prefix of its values (provider and key name, or empty if
/// unencrypted).
pub(super) type ResourceAndEncryptionKey = (Bytes, Bytes);

/// The results of the startup scan of the store.
#[derive(Debug, Default)]
pub(super) struct StartupScanResults {
    has_native: bool,
    upstream: KeyCategoryCount,
    unknown: KeyCategoryCount,
    binary: KeyCategoryCount,
    /// The keys of an upstream cluster that failed to decode, with the first error.
    undecodable: (KeyCategoryCount, String),
    /// The pairs of resource and encryption key with at least one readable value. An unreadable value of such
    /// a pair is corrupt; its encryption key is not missing.
    verified: BTreeSet<ResourceAndEncryptionKey>,
    undecryptable: BTreeMap<ResourceAndEncryptionKey, (KeyCategoryCount, String)>,
}

impl StartupScanResults {
    /// Classifies and counts a storage key. Returns whether the key looks like that of an object in this
    /// server's layout.
    pub(super) fn classify(&mut self, layout: &KnownKeyDirectories<'_>, kv: &KeyValue) -> bool {
        let dir = kv.key.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
        let dir = std::str::from_utf8(dir).unwrap_or_default();
        let is_native = layout.native.contains(dir) || dir.contains('.');
        match dir {
            _ if is_native && BINARY_MAGIC.iter().any(|magic| kv.value.starts_with(magic)) => {
                self.binary.add(&kv.key)
            }
            _ if is_native => {
                self.has_native |= !dir.contains('.');
                return true;
            }
            _ if NON_OBJECT_DIRS.contains(&dir) => {}
            _ if layout.upstream.contains(dir) => self.upstream.add(&kv.key),
            _ => self.unknown.add(&kv.key),
        }
        false
    }

    /// Decodes a value of an upstream cluster and records any failure. Returns whether the value is encrypted
    /// or a valid object.
    pub(super) fn decode(&mut self, keys: &impl StoreTranslation, kv: &KeyValue) -> bool {
        match crate::stock::decode(Level::V1_35, kv) {
            _ if kv.value.starts_with(ENCRYPTED_PREFIX) => true,
            Ok(object) => object.is_some(),
            Err(error) => {
                if self.undecodable.0.count == 0 {
                    self.undecodable.1 = error;
                }
                self.undecodable.0.add(&keys.key(&kv.key));
                false
            }
        }
    }

    /// Returns a value's resource and encryption key, unless a value with both has already been read. Returns
    /// `None` for a corrupt value, which is neither an object nor encrypted.
    pub(super) fn unverified_class(&self, kv: &KeyValue) -> Option<ResourceAndEncryptionKey> {
        let through = |bytes: &Bytes, separator: u8, count: usize| {
            let mut ends = bytes.iter().enumerate().filter(|(_, byte)| **byte == separator);
            ends.nth(count - 1).map(|(at, _)| bytes.slice(..=at))
        };
        let prefix = match kv.value.first() {
            Some(b'{') => Bytes::new(),
            _ if kv.value.starts_with(BINARY_MAGIC[0]) => Bytes::new(),
            _ => through(&kv.value, b':', 5).filter(|prefix| prefix.starts_with(ENCRYPTED_PREFIX))?,
        };
        Some((through(&kv.key, b'/', 4)?, prefix)).filter(|class| !self.verified.contains(class))
    }

    pub(super) fn record_decryption(
        &mut self,
        class: ResourceAndEncryptionKey,
        kv: &KeyValue,
        outcome: Result<(), String>,
    ) {
        match outcome {
            Ok(()) => {
                self.undecryptable.remove(&class);
                self.verified.insert(class);
            }
            Err(error) => {
                self.undecryptable.entry(class).or_insert((KeyCategoryCount::default(), error)).0.add(&kv.key)
            }
        }
    }

    /// Returns the reason why the server must not start, if any. In a store with this server's objects,
    /// unknown keys and a single protobuf or CBOR value are tolerated.
    pub(super) fn startup_error(&self) -> Option<String> {
        let found = if self.undecodable.0.count > 0 {
            format!("a stock Kubernetes cluster's objects ({}: {})", self.undecodable.0, self.undecodable.1)
        } else if self.upstream.count > 0 {
            format!("a stock Kubernetes cluster's objects without its namespaces ({})", self.upstream)
        } else if self.binary.count > usize::from(self.has_native) {
            format!("objects in protobuf or CBOR, as a stock kube-apiserver writes them ({})", self.binary)
        } else if self.unknown.count > 0 && !self.has_native {
            format!("keys in an unknown layout ({})", self.unknown)
        } else {
            return self.missing_key_error();
        };
        Some(format!(
            "the store holds {found}, which this server cannot read; nothing was written. \
            Use an empty store or another --etcd-prefix, and copy the objects with kubectl"
        ))
    }

    fn missing_key_error(&self) -> Option<String> {
        let ((_, prefix), (keys, error)) = self.undecryptable.first_key_value()?;
        let (found, remedy) = match prefix.is_empty() {
            true => (
                "unencrypted objects".to_owned(),
                "Add the provider `identity` to the encryption configuration",
            ),
            false => (
                format!("objects encrypted as {}", prefix.escape_ascii()),
                "Give --encryption-provider-config with the key that wrote them; if that is lost, \
                start with --allow-undecryptable-objects and delete them with etcdctl",
            ),
        };
        Some(format!(
            "the store holds {found} ({keys}) that this server cannot read: {error}; nothing was written. {remedy}"
        ))
    }
}
