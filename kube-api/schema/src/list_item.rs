//! The items of an encoded list.

use bytes::Bytes;

/// An encoded item of a [`ChunkedList`](crate::chunked::ChunkedList).
pub trait ChunkedListItem {
    /// Returns the item's encoded length in bytes.
    fn length(&self) -> usize;

    /// Appends the whole item to `out`.
    fn write(&self, out: &mut Vec<u8>);

    /// Appends the start of the item to `head`, and returns the rest without copying it.
    fn split(self, head: &mut Vec<u8>) -> Bytes;
}

impl ChunkedListItem for Bytes {
    fn length(&self) -> usize {
        self.len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn split(self, _: &mut Vec<u8>) -> Bytes {
        self
    }
}
