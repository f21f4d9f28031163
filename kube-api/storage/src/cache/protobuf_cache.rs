//! The protobuf encodings that responses leave on a cache entry.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use super::delta::Delta;

/// The known protobuf encodings of a cache entry: in full, and as metadata only.
#[derive(Debug, Default)]
pub(crate) struct ProtobufCache {
    /// The lengths, or 0 until they are known. A list states its length before its items.
    pub(crate) lengths: [AtomicU32; 2],
    /// A delta is `None` if the object was unlike its predecessor.
    pub(crate) deltas: [OnceLock<Option<Arc<Delta>>>; 2],
}

impl Clone for ProtobufCache {
    fn clone(&self) -> Self {
        let lengths = self.lengths.each_ref().map(|length| length.load(Ordering::Relaxed).into());
        Self { lengths, deltas: self.deltas.clone() }
    }
}
