//! One version of a key.

use std::sync::Arc;

use bytes::Bytes;

use crate::packer::{Model, Packed, Packer};
use crate::{Compare, CompareTarget, KeyValue, Revision};

/// What a transaction left of a key, and which of the transaction's events it was. A version number of 0 says that the key was
/// deleted.
#[derive(Debug, Clone)]
pub(crate) struct Version {
    /// Packed if there is a model.
    value: Bytes,
    model: Option<Arc<Model>>,
    /// Of the value before it was packed.
    length: u32,
    pub(crate) sub: u32,
    pub(crate) revision: Revision,
    pub(super) lease: i64,
    created: Revision,
    number: i64,
}

impl Version {
    /// With its key, which the index holds.
    pub(crate) fn new(kv: KeyValue, sub: u32) -> (Bytes, Self) {
        let KeyValue { key, value, create_revision: created, mod_revision: revision, version: number, lease } =
            kv;
        (key, Self { value, model: None, length: 0, sub, revision, lease, created, number })
    }

    /// Without key and value, so that nothing is unpacked.
    pub(super) fn counters(&self) -> KeyValue {
        let Self { created: create_revision, revision: mod_revision, number: version, lease, .. } = *self;
        KeyValue { create_revision, mod_revision, version, lease, ..KeyValue::default() }
    }

    pub(super) fn value(&self) -> Bytes {
        self.model.as_ref().map_or_else(|| self.value.clone(), |model| model.unpack(&self.value, self.length))
    }

    pub(crate) fn kv(&self, key: &Bytes) -> KeyValue {
        KeyValue { key: key.clone(), value: self.value(), ..self.counters() }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.number > 0
    }

    pub(super) fn passes(&self, compare: &Compare) -> bool {
        let mut kv = self.counters();
        if let CompareTarget::Value(_) = compare.target {
            kv.value = self.value();
        }
        compare.holds(Some(&kv))
    }

    pub(crate) fn pack(&mut self, key: &Bytes, packer: &mut Packer) {
        if self.model.is_none()
            && let Some(Packed { bytes, model, length }) = packer.pack(key, &self.value)
        {
            (self.value, self.model, self.length) = (bytes, Some(model), length);
        }
    }

    /// Memory the version takes unless it is packed, bookkeeping included.
    pub(crate) fn cost(&self, key: &[u8]) -> u64 {
        Self::cost_of(key.len() + if self.model.is_some() { self.length as usize } else { self.value.len() })
    }

    /// The same for a key and value of so many bytes.
    pub(super) fn cost_of(bytes: usize) -> u64 {
        /// Index entry, log entry and allocation headers, measured roughly.
        const BOOKKEEPING: usize = 320;
        (bytes + BOOKKEEPING) as u64
    }

    /// The bytes that are held for the value.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        self.value.len()
    }
}
