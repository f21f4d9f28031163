//! What keys and values say about who has written them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::Level;
use kube_store::KeyValue;

use crate::encrypt::ENCRYPTED;
use crate::stock::Translation;

/// Folders that a stock server calls otherwise than their resource.
const STOCK: [&str; 4] = ["minions", "controllers", "ingress", "podsecuritypolicy"];
/// Folders that hold no objects, and that a stock server has too, or kine; and that of the level.
const SHARED: [&str; 5] = ["health", "level", "masterleases", "peerserverleases", "ranges"];
/// How values in protobuf and in CBOR begin.
const BINARY: [&[u8]; 2] = [b"k8s\0", b"\xd9\xd9\xf7"];

/// The folders right below `/registry/`. Ours are API groups; a stock server's are resources, or groups with a dot.
#[derive(Debug)]
pub(super) struct Layout<'k> {
    own: BTreeSet<&'k str>,
    stock: BTreeSet<&'k str>,
}

impl<'k> Layout<'k> {
    pub(super) fn of(kinds: &'k Kinds) -> Self {
        let groups = kinds.iter().chain(Kinds::builtin().iter()).map(|kind| &*kind.storage.group);
        let resources = Kinds::builtin().iter().map(|kind| &*kind.plural);
        Self { own: groups.chain(["core"]).collect(), stock: resources.chain(STOCK).collect() }
    }
}

/// How many keys of a sort there are, and the first.
#[derive(Debug, Default)]
struct Keys {
    count: usize,
    first: Bytes,
}

impl Keys {
    fn add(&mut self, key: &Bytes) {
        if self.count == 0 {
            self.first = key.clone();
        }
        self.count += 1;
    }
}

impl std::fmt::Display for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} key(s) such as {}", self.count, self.first.escape_ascii())
    }
}

/// The folder of a resource, and what stands before its values: provider and name of the encryption key, or nothing.
pub(super) type Class = (Bytes, Bytes);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Findings {
    has_own: bool,
    stock: Keys,
    unknown: Keys,
    binary: Keys,
    /// Of a stock cluster, with the first one's error.
    undecodable: (Keys, String),
    /// Classes of which one value could be read; that another cannot is damage, not a missing key.
    proven: BTreeSet<Class>,
    undecryptable: BTreeMap<Class, (Keys, String)>,
}

impl Findings {
    /// Notes a key; whether it looks like one of our objects.
    pub(super) fn place(&mut self, layout: &Layout<'_>, found: &KeyValue) -> bool {
        let folder = found.key.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
        let folder = std::str::from_utf8(folder).unwrap_or_default();
        let is_own = layout.own.contains(folder) || folder.contains('.');
        match folder {
            _ if is_own && BINARY.iter().any(|magic| found.value.starts_with(magic)) => {
                self.binary.add(&found.key)
            }
            _ if is_own => {
                self.has_own |= !folder.contains('.');
                return true;
            }
            _ if SHARED.contains(&folder) => {}
            _ if layout.stock.contains(folder) => self.stock.add(&found.key),
            _ => self.unknown.add(&found.key),
        }
        false
    }

    /// Notes a stock cluster's key; whether its value is encrypted or an object.
    pub(super) fn decode(&mut self, keys: &impl Translation, found: &KeyValue) -> bool {
        match crate::stock::decode(Level::default(), found) {
            _ if found.value.starts_with(ENCRYPTED) => true,
            Ok(object) => object.is_some(),
            Err(why) => {
                if self.undecodable.0.count == 0 {
                    self.undecodable.1 = why;
                }
                self.undecodable.0.add(&keys.key(&found.key));
                false
            }
        }
    }

    /// The class of a value, if none of that class was read yet. What is neither an object nor encrypted is damaged, and has none.
    pub(super) fn unproven(&self, found: &KeyValue) -> Option<Class> {
        let through = |bytes: &Bytes, separator: u8, count: usize| {
            let mut ends = bytes.iter().enumerate().filter(|(_, byte)| **byte == separator);
            ends.nth(count - 1).map(|(at, _)| bytes.slice(..=at))
        };
        let prefix = match found.value.first() {
            Some(b'{') => Bytes::new(),
            _ if found.value.starts_with(BINARY[0]) => Bytes::new(),
            _ => through(&found.value, b':', 5).filter(|prefix| prefix.starts_with(ENCRYPTED))?,
        };
        Some((through(&found.key, b'/', 4)?, prefix)).filter(|class| !self.proven.contains(class))
    }

    pub(super) fn tried(&mut self, class: Class, found: &KeyValue, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                self.undecryptable.remove(&class);
                self.proven.insert(class);
            }
            Err(why) => self.undecryptable.entry(class).or_insert((Keys::default(), why)).0.add(&found.key),
        }
    }

    /// Why the server must not start. One odd value, and keys that are nobody's, do not keep it from its own objects.
    pub(super) fn refusal(&self) -> Option<String> {
        let found = if self.undecodable.0.count > 0 {
            format!("a stock Kubernetes cluster's objects ({}: {})", self.undecodable.0, self.undecodable.1)
        } else if self.stock.count > 0 {
            format!("a stock Kubernetes cluster's objects without its namespaces ({})", self.stock)
        } else if self.binary.count > usize::from(self.has_own) {
            format!("objects in protobuf or CBOR, as a stock kube-apiserver writes them ({})", self.binary)
        } else if self.unknown.count > 0 && !self.has_own {
            format!("keys in an unknown layout ({})", self.unknown)
        } else {
            return self.missing_key();
        };
        Some(format!(
            "the store holds {found}, which this server cannot read; nothing was written. \
            Use an empty store or another --etcd-prefix, and copy the objects with kubectl"
        ))
    }

    fn missing_key(&self) -> Option<String> {
        let ((_, prefix), (keys, why)) = self.undecryptable.first_key_value()?;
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
            "the store holds {found} ({keys}) that this server cannot read: {why}; nothing was written. {remedy}"
        ))
    }
}
