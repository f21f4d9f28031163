//! The protobuf encodings that responses leave on a cache entry.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use kube_api_http::request::ObjectRepresentation;

use super::delta::Delta;

/// The outcome of compressing an encoding, once that has been tried: `None` if it was unlike its predecessor.
type CachedDelta = OnceLock<Option<Arc<Delta>>>;

/// The known protobuf encodings of a cache entry: in full, and as metadata only.
///
/// The fields are not grouped by representation, because the padding would make every cache entry larger.
#[derive(Debug, Default)]
pub(crate) struct ProtobufCache {
    object_length: AtomicU32,
    metadata_length: AtomicU32,
    object_delta: CachedDelta,
    metadata_delta: CachedDelta,
}

impl ProtobufCache {
    /// Returns the length of an encoding, which is 0 until it is known. A list states its length before its items.
    pub(crate) fn length(&self, form: ObjectRepresentation) -> &AtomicU32 {
        if form == ObjectRepresentation::Metadata { &self.metadata_length } else { &self.object_length }
    }

    /// Returns the compressed form of an encoding.
    pub(crate) fn delta(&self, form: ObjectRepresentation) -> &CachedDelta {
        if form == ObjectRepresentation::Metadata { &self.metadata_delta } else { &self.object_delta }
    }
}

impl Clone for ProtobufCache {
    fn clone(&self) -> Self {
        Self {
            object_length: self.object_length.load(Ordering::Relaxed).into(),
            metadata_length: self.metadata_length.load(Ordering::Relaxed).into(),
            object_delta: self.object_delta.clone(),
            metadata_delta: self.metadata_delta.clone(),
        }
    }
}
