//! Caches the protobuf length of objects, because a protobuf list states its length before its items.

use std::sync::atomic::{AtomicU32, Ordering};

use kube_api_http::request::ObjectRepresentation;

/// The lazily computed protobuf lengths of one object: in full, and as metadata only.
#[derive(Debug, Default)]
pub(crate) struct ProtobufLengths([AtomicU32; 2]);

impl ProtobufLengths {
    /// Returns the protobuf length of the full object or of only its metadata, calling `measure` on first use.
    pub(super) fn get_or_measure(&self, form: ObjectRepresentation, measure: impl FnOnce() -> usize) -> u64 {
        let [whole, metadata] = &self.0;
        let cached = if form == ObjectRepresentation::Metadata { metadata } else { whole };
        let length = match cached.load(Ordering::Relaxed) {
            // No list item is empty, so 0 means that the length is not computed yet or that the object is
            // unreadable.
            0 => u32::try_from(measure()).unwrap_or(u32::MAX),
            length => length,
        };
        cached.store(length, Ordering::Relaxed);
        length.into()
    }
}
