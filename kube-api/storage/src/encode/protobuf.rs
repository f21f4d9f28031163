//! Encodes cached objects as protobuf, for lists and watches.
//!
//! A long list or a watch's initial events leave each object's encoding on its cache entry, as a
//! [`Delta`] of about a tenth of its size. Later lists copy from that, and never read the JSON. Secrets get no deltas.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kube_api_http::body::Body;
use kube_api_http::request::ObjectRepresentation;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::chunked::{ChunkedList, ChunkedListItem};
use kube_api_schema::protobuf::{
    ProtobufEventEncoder, ProtobufItemEncoder, ProtobufListEncoder, is_stored_secret,
};

use super::list::ListEnvelope;
use crate::cache::delta::{Delta, DeltaCompressor};
use crate::cache::{CacheEntry, SharedWatchEvent};

/// The number of objects that are measured before yielding to other tasks.
const YIELD_INTERVAL: usize = 256;
/// The byte limit for items without a delta that were encoded to measure a list, and are kept for its body.
/// Fits a page of 500 pods.
const MAX_REUSED_BYTES: usize = 4 << 20;
/// Fewer objects than this get no deltas. The pods of one node, for example, are too unlike to share a base.
const MIN_COMPRESSED_ITEMS: usize = 128;

/// Encodes the events of one protobuf watch.
#[derive(Debug)]
pub struct ProtobufWatchEncoder {
    frames: ProtobufEventEncoder,
    items: CachedItemEncoder,
    initial_events: usize,
}

impl ProtobufWatchEncoder {
    /// Returns `None` if the representation of this kind has no protobuf message.
    pub fn new(kind: &Kind, form: ObjectRepresentation) -> Option<Self> {
        let frames = match form {
            ObjectRepresentation::Object => ProtobufEventEncoder::new(&kind.api_version(), &kind.kind)?,
            ObjectRepresentation::Metadata => {
                ProtobufEventEncoder::new("meta.k8s.io/v1", "PartialObjectMetadata")?
            }
            ObjectRepresentation::Table => return None,
        };
        Some(Self { items: CachedItemEncoder::new(frames.item, form), frames, initial_events: 0 })
    }

    /// Encodes one of the events that a watch starts with.
    pub fn encode_initial(&mut self, event: &SharedWatchEvent) -> Option<Bytes> {
        self.initial_events += 1;
        if self.initial_events == MIN_COMPRESSED_ITEMS {
            self.items.compressor = Some(DeltaCompressor::default());
        }
        self.encode(event)
    }

    /// Encodes a later event. Its object gets no delta, because successive changes are rarely alike.
    pub fn encode_live(&mut self, event: &SharedWatchEvent) -> Option<Bytes> {
        self.items.compressor = None;
        self.encode(event)
    }

    fn encode(&mut self, event: &SharedWatchEvent) -> Option<Bytes> {
        Some(self.frames.encode(event.kind.name(), &self.items.encode(&event.entry)?).into())
    }
}

/// Encodes one page of a list. Objects that cannot be read are left out.
pub(super) async fn encode_list(header: &ListEnvelope, entries: Vec<Arc<CacheEntry>>) -> Body {
    let Some(list) = ProtobufListEncoder::new(&header.fields) else { return Body::empty() };
    let mut encoder = CachedItemEncoder::new(list.item, header.form);
    if entries.len() >= MIN_COMPRESSED_ITEMS {
        encoder.compressor = Some(DeltaCompressor::default());
    }

    // A protobuf message states its length first, so the items are measured before any is sent.
    let (length, reused) = encoder.measure(&entries).await;
    let head = list.encode_head(&header.fields, length as u64);

    let mut reused = reused.into_iter().peekable();
    let items = entries.into_iter().enumerate().filter_map(move |(at, entry)| {
        match reused.next_if(|(index, _)| *index == at) {
            Some((_, item)) => Some(item),
            None => encoder.encode(&entry),
        }
    });
    let mut chunks =
        ChunkedList::with_separator(head, b"", items, Bytes::from_static(ProtobufListEncoder::TAIL));
    let size = chunks.size(0, length);
    chunks.reserve(size);
    Body::lazy(chunks, Some(size))
}

/// Encodes cache entries as items, reading and filling their `ProtobufCache`.
#[derive(Debug)]
struct CachedItemEncoder {
    encoder: ProtobufItemEncoder,
    form: ObjectRepresentation,
    compressor: Option<DeltaCompressor>,
}

enum Item {
    Delta(Arc<Delta>),
    Plain(Vec<u8>),
}

impl CachedItemEncoder {
    fn new(encoder: ProtobufItemEncoder, form: ObjectRepresentation) -> Self {
        Self { encoder, form, compressor: None }
    }

    fn encode(&mut self, entry: &CacheEntry) -> Option<Item> {
        if let Some(delta) = self.follow(entry) {
            return Some(Item::Delta(Arc::clone(delta)));
        }
        let json = entry.bytes();
        let encoded = self.encoder.encode(&json)?;
        entry.protobuf.length(self.form).store(encoded.len().try_into().ok()?, Ordering::Relaxed);

        // A Secret is never compressed: it could become a base, whose copy outlives the deletion of its object.
        if let Some(compressor) = &mut self.compressor
            && !is_stored_secret(&json)
            && let Some(delta) =
                entry.protobuf.delta(self.form).get_or_init(|| compressor.compress(&encoded).map(Arc::new))
        {
            return Some(Item::Delta(Arc::clone(delta)));
        }
        Some(Item::Plain(encoded))
    }

    /// Returns the entry's delta, and compresses the next objects against the same base.
    fn follow<'e>(&mut self, entry: &'e CacheEntry) -> Option<&'e Arc<Delta>> {
        let delta = entry.protobuf.delta(self.form).get()?.as_ref()?;
        if let Some(compressor) = &mut self.compressor {
            compressor.follow(delta);
        }
        Some(delta)
    }

    /// Returns the total length of the items, and by index those that would otherwise be encoded twice.
    async fn measure(&mut self, entries: &[Arc<CacheEntry>]) -> (usize, Vec<(usize, Item)>) {
        let mut length = 0;
        let mut reused = Vec::new();
        let mut reused_bytes = 0;
        for (at, entry) in entries.iter().enumerate() {
            let known = entry.protobuf.length(self.form).load(Ordering::Relaxed) as usize;
            if known > 0 {
                self.follow(entry);
                length += known;
            } else if let Some(item) = self.encode(entry) {
                length += item.length();
                if let Item::Plain(mut encoded) = item
                    && reused_bytes + encoded.len() <= MAX_REUSED_BYTES
                {
                    encoded.shrink_to_fit();
                    reused_bytes += encoded.len();
                    reused.push((at, Item::Plain(encoded)));
                }
            }
            if at % YIELD_INTERVAL == YIELD_INTERVAL - 1 {
                tokio::task::yield_now().await;
            }
        }
        (length, reused)
    }
}

impl ChunkedListItem for Item {
    fn length(&self) -> usize {
        match self {
            Self::Delta(delta) => delta.length(),
            Self::Plain(encoded) => encoded.len(),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Delta(delta) => delta.write(out),
            Self::Plain(encoded) => out.extend_from_slice(encoded),
        }
    }

    fn split(self, _: &mut Vec<u8>) -> Bytes {
        match self {
            Self::Delta(delta) => {
                let mut out = Vec::with_capacity(delta.length());
                delta.write(&mut out);
                out.into()
            }
            Self::Plain(encoded) => encoded.into(),
        }
    }
}

#[cfg(test)]
mod tests;
