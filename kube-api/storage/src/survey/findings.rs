//! Classifies stored keys and values by whether this server or upstream's kube-apiserver wrote them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_store::KeyValue;

use crate::encrypt::{ENCRYPTED_PREFIX, TransformError};
use crate::stock::{self, DecodeError, StoreTranslation};

/// Key prefixes under `/registry/` that upstream names differently from their resource, such as `minions` for
/// nodes.
const UPSTREAM_RENAMED_DIRS: [&str; 4] = ["minions", "controllers", "ingress", "podsecuritypolicy"];
/// Key prefixes under `/registry/` that hold no objects: those that upstream or kine also use, and `level`
/// for the cluster's Kubernetes version.
const NON_OBJECT_DIRS: [&str; 5] = ["health", "level", "masterleases", "peerserverleases", "ranges"];
const PROTOBUF_MAGIC: &[u8] = b"k8s\0";
const CBOR_MAGIC: &[u8] = b"\xd9\xd9\xf7";
/// The number of colons in the prefix that names a value's encryption key, such as `k8s:enc:aescbc:v1:key1:`.
const ENCRYPTION_PREFIX_COLONS: usize = 5;
/// The number of slashes in a resource's key prefix, such as `/registry/core/secrets/`.
const RESOURCE_PREFIX_SLASHES: usize = 4;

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

/// The keys that failed in the same way, with the first one's error.
#[derive(Debug)]
struct FailedKeys<E> {
    keys: KeyCategoryCount,
    first_error: E,
}

impl<E> FailedKeys<E> {
    fn new(first_error: E) -> Self {
        Self { keys: KeyCategoryCount::default(), first_error }
    }
}

/// The values of one resource that were written with one encryption key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ValueClass {
    /// The key prefix, such as `/registry/core/secrets/`.
    resource: Bytes,
    /// The value prefix, such as `k8s:enc:aescbc:v1:key1:`, or empty if the values are not encrypted.
    encryption: Bytes,
}

/// The results of the startup scan of the store.
#[derive(Debug, Default)]
pub(super) struct StartupScanResults {
    /// Whether the store has an object under a key that only this server uses.
    has_native: bool,
    /// The keys in upstream's layout.
    upstream: KeyCategoryCount,
    /// The keys in neither layout.
    unknown: KeyCategoryCount,
    /// The keys in this server's layout whose values are protobuf or CBOR.
    binary: KeyCategoryCount,
    /// The keys of an upstream cluster that failed to decode.
    undecodable: Option<FailedKeys<DecodeError>>,
    /// The classes with at least one readable value. An unreadable value of such a class is corrupt; its
    /// encryption key is not missing.
    verified: BTreeSet<ValueClass>,
    undecryptable: BTreeMap<ValueClass, FailedKeys<TransformError>>,
}

impl StartupScanResults {
    /// Classifies and counts a storage key. Returns whether the key looks like that of an object in this
    /// server's layout.
    pub(super) fn classify(&mut self, layout: &KnownKeyDirectories<'_>, kv: &KeyValue) -> bool {
        let dir = kv.key.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
        let dir = std::str::from_utf8(dir).unwrap_or_default();

        if layout.native.contains(dir) || dir.contains('.') {
            if kv.value.starts_with(PROTOBUF_MAGIC) || kv.value.starts_with(CBOR_MAGIC) {
                self.binary.add(&kv.key);
                return false;
            }
            // Upstream also stores custom resources under their group, so those prove nothing.
            self.has_native |= !dir.contains('.');
            return true;
        }

        if NON_OBJECT_DIRS.contains(&dir) {
            return false;
        }
        if layout.upstream.contains(dir) {
            self.upstream.add(&kv.key);
        } else {
            self.unknown.add(&kv.key);
        }
        false
    }

    /// Decodes a value of an upstream cluster and records any failure. Returns whether the value is encrypted
    /// or a valid object.
    pub(super) fn decode(&mut self, keys: &impl StoreTranslation, kv: &KeyValue) -> bool {
        if kv.value.starts_with(ENCRYPTED_PREFIX) {
            return true;
        }
        match stock::decode(Level::V1_35, kv) {
            Ok(object) => object.is_some(),
            Err(error) => {
                let failed = self.undecodable.get_or_insert(FailedKeys::new(error));
                failed.keys.add(&keys.key(&kv.key));
                false
            }
        }
    }

    /// Returns a value's class, unless a value of that class has already been read. Returns `None` for a corrupt
    /// value, which is neither an object nor encrypted.
    pub(super) fn unverified_class(&self, kv: &KeyValue) -> Option<ValueClass> {
        let encryption = if kv.value.starts_with(b"{") || kv.value.starts_with(PROTOBUF_MAGIC) {
            Bytes::new()
        } else if kv.value.starts_with(ENCRYPTED_PREFIX) {
            leading_segments(&kv.value, b':', ENCRYPTION_PREFIX_COLONS)?
        } else {
            return None;
        };

        let resource = leading_segments(&kv.key, b'/', RESOURCE_PREFIX_SLASHES)?;
        let class = ValueClass { resource, encryption };
        if self.verified.contains(&class) { None } else { Some(class) }
    }

    pub(super) fn record_decryption(
        &mut self,
        class: ValueClass,
        kv: &KeyValue,
        outcome: Result<(), TransformError>,
    ) {
        match outcome {
            Ok(()) => {
                self.undecryptable.remove(&class);
                self.verified.insert(class);
            }
            Err(error) => {
                let failed = self.undecryptable.entry(class).or_insert(FailedKeys::new(error));
                failed.keys.add(&kv.key);
            }
        }
    }

    /// Returns the reason why the server must not start, if any. In a store with this server's objects,
    /// unknown keys and a single protobuf or CBOR value are tolerated.
    pub(super) fn startup_error(&self) -> Option<String> {
        let tolerated_binary_values = if self.has_native { 1 } else { 0 };
        let found = if let Some(FailedKeys { keys, first_error }) = &self.undecodable {
            format!("a stock Kubernetes cluster's objects ({keys}: {first_error})")
        } else if self.upstream.count > 0 {
            format!("a stock Kubernetes cluster's objects without its namespaces ({})", self.upstream)
        } else if self.binary.count > tolerated_binary_values {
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
        let (class, FailedKeys { keys, first_error }) = self.undecryptable.first_key_value()?;
        let (found, remedy) = if class.encryption.is_empty() {
            let remedy = "Add the provider `identity` to the encryption configuration";
            ("unencrypted objects".to_owned(), remedy)
        } else {
            let remedy = "Give --encryption-provider-config with the key that wrote them; if that is lost, \
                start with --allow-undecryptable-objects and delete them with etcdctl";
            (format!("objects encrypted as {}", class.encryption.escape_ascii()), remedy)
        };
        Some(format!(
            "the store holds {found} ({keys}) that this server cannot read: {first_error}; nothing was written. {remedy}"
        ))
    }
}

/// Returns the start of `bytes`, up to and including the `count`th separator.
fn leading_segments(bytes: &Bytes, separator: u8, count: usize) -> Option<Bytes> {
    let end = memchr::memchr_iter(separator, bytes).nth(count - 1)?;
    Some(bytes.slice(..=end))
}
