//! Hashes that let a scan skip the records of other pods without reading them, which would miss the CPU cache
//! several times for each. Indexes by pod and by sandbox would take far more memory.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Deref, DerefMut};

use crate::seam::SandboxId;

/// A boxed sandbox or container, with its lookup keys outside the box.
#[derive(Debug)]
pub(super) struct Keyed<T> {
    keys: LookupKeys,
    value: Box<T>,
}

/// The hashes of a pod's UID and a sandbox's ID. In a lookup, `None` matches every record.
#[derive(Debug, Clone, Copy)]
pub(super) struct LookupKeys {
    pod_uid: Option<u32>,
    sandbox: Option<u32>,
}

impl<T> Keyed<T> {
    pub(super) fn new(keys: LookupKeys, value: T) -> Self {
        Self { keys, value: Box::new(value) }
    }

    /// Whether the record has the keys of a lookup. Hashes can collide, so the caller still compares the values.
    pub(super) fn may_match(&self, lookup: LookupKeys) -> bool {
        (lookup.pod_uid.is_none() || lookup.pod_uid == self.keys.pod_uid)
            && (lookup.sandbox.is_none() || lookup.sandbox == self.keys.sandbox)
    }

    pub(super) fn into_inner(self) -> T {
        *self.value
    }
}

impl<T> Deref for Keyed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Keyed<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl LookupKeys {
    pub(super) fn new(pod_uid: Option<&String>, sandbox: Option<&SandboxId>) -> Self {
        Self { pod_uid: pod_uid.map(hash_of), sandbox: sandbox.map(hash_of) }
    }
}

fn hash_of(value: impl Hash) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish() as u32
}
