//! Encodes long lists lazily, one chunk at a time as the client reads.

use bytes::Bytes;
use serde_json::Value;

use crate::json_writer::{self, FieldOrder};
pub use crate::list_item::ChunkedListItem;

/// The size of one response chunk, in bytes. A client that stops reading leaves only a few chunks buffered.
pub const CHUNK_SIZE: usize = 16 * 1024;
/// The size from which an item becomes a chunk of its own rather than being copied into the buffer.
const LARGE_ITEM_BYTES: usize = CHUNK_SIZE / 2;
/// The end of a JSON list, which closes the array of items and the object.
const JSON_TAIL: &[u8] = b"]}\n";

/// An iterator over the byte chunks of a list: a head, the items with separators, and a tail.
#[derive(Debug)]
pub struct ChunkedList<I> {
    items: I,
    /// The chunk that is currently being filled.
    buffer: Vec<u8>,
    /// A large item that is emitted next as its own chunk, without copying.
    large_item: Option<Bytes>,
    is_first: bool,
    separator: &'static [u8],
    /// The bytes after the last item; `None` once they are written, which ends the list.
    tail: Option<Bytes>,
}

impl<I: Iterator<Item: ChunkedListItem>> ChunkedList<I> {
    /// Creates a JSON list: the object `fields`, with the items appended as an array under the key `name`.
    pub fn new(fields: &Value, name: &str, items: I) -> Self {
        let mut head = json_writer::to_vec(fields, FieldOrder::BY_KIND);
        // Reopen the object by dropping its closing brace, which the tail brings back.
        head.truncate(head.len().saturating_sub(1));
        head.extend(format!(",\"{name}\":[").bytes());
        Self::with_separator(head, b",", items, Bytes::from_static(JSON_TAIL))
    }

    /// Creates a list that emits `head`, the items joined by `separator`, and `tail`.
    pub fn with_separator(head: Vec<u8>, separator: &'static [u8], items: I, tail: Bytes) -> Self {
        Self { items, buffer: head, large_item: None, is_first: true, separator, tail: Some(tail) }
    }

    /// Returns the total encoded size, given the number of items and their combined size in bytes.
    pub fn size(&self, items: usize, bytes: usize) -> u64 {
        let separators = items.saturating_sub(1) * self.separator.len();
        (self.buffer.len() + bytes + separators + self.tail.as_ref().map_or(0, Bytes::len)) as u64
    }

    /// Preallocates the buffer for a list of `size` bytes, up to one chunk.
    pub fn reserve(&mut self, size: u64) {
        let capacity = usize::try_from(size).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE);
        self.buffer.reserve_exact(capacity.saturating_sub(self.buffer.len()));
    }
}

impl<I: Iterator<Item: ChunkedListItem>> Iterator for ChunkedList<I> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(item) = self.large_item.take() {
            return Some(item);
        }
        while self.tail.is_some() {
            let Some(item) = self.items.next() else {
                self.buffer.extend_from_slice(&self.tail.take().unwrap_or_default());
                break;
            };

            if !self.is_first {
                self.buffer.extend_from_slice(self.separator);
            }
            self.is_first = false;

            if item.length() >= LARGE_ITEM_BYTES {
                self.large_item = Some(item.split(&mut self.buffer));
                break;
            }

            // Any item may be the last, so the chunk keeps room for the tail.
            if self.buffer.len() + item.length() + JSON_TAIL.len() > CHUNK_SIZE {
                let mut next = Vec::with_capacity(CHUNK_SIZE);
                item.write(&mut next);
                return Some(std::mem::replace(&mut self.buffer, next).into());
            }
            item.write(&mut self.buffer);
        }

        // The buffered bytes precede a large item. With neither of them left, the list has ended.
        let chunk = std::mem::take(&mut self.buffer);
        if chunk.is_empty() { self.large_item.take() } else { Some(chunk.into()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn chunked_list_emits_large_items_without_separator() {
        let items = vec![Bytes::from(vec![b'x'; CHUNK_SIZE]); 3];
        let list = ChunkedList::with_separator(
            b"<".to_vec(),
            b"",
            items.clone().into_iter(),
            Bytes::from_static(b">"),
        );
        assert_eq!(list.collect::<Vec<_>>().concat(), [b"<", &items.concat()[..], b">"].concat());
    }

    #[test]
    fn chunks_concatenate_to_json_list_of_predicted_size() {
        let text = |length: usize| json!({"a": "x".repeat(length)});
        let many = (0..2_000).map(|at| text(at % 100)).collect();
        for items in
            [vec![], vec![text(1)], vec![text(CHUNK_SIZE); 3], vec![text(9), text(CHUNK_SIZE), text(9)], many]
        {
            let encoded: Vec<Bytes> = items.iter().map(|item: &Value| item.to_string().into()).collect();
            let count = encoded.len();
            let bytes = encoded.iter().map(Bytes::len).sum();
            let list = ChunkedList::new(&json!({"kind": "L"}), "items", encoded.into_iter());
            let size = list.size(count, bytes);
            let chunks: Vec<Bytes> = list.collect();
            assert!(chunks.iter().all(|chunk| !chunk.is_empty() && chunk.len() <= CHUNK_SIZE + 16));
            let whole = chunks.concat();
            assert_eq!(whole.len() as u64, size);
            assert_eq!(
                serde_json::from_slice::<Value>(&whole).unwrap(),
                json!({"kind": "L", "items": items})
            );
        }
    }
}
