//! Reads a list response in chunks. A page is limited in objects, not in bytes, so it can hold all the data of a
//! cluster, and every informer of the kind would buffer its own copy.

use std::ops::Range;
use std::pin::Pin;

use futures::{AsyncBufRead, AsyncReadExt};
use tokio::time::timeout;

use crate::text::JsonScanner;
use crate::wire::{IDLE_TIMEOUT, ListWatchStopReason};

/// The number of bytes that are read before the complete items are handed on. A page of ordinary objects is smaller.
pub(crate) const CHUNK_BYTES: u64 = 2 << 20;

/// The part of a list response that has not been handed on.
pub(crate) struct ListBody {
    pub(crate) stream: Pin<Box<dyn AsyncBufRead + Send>>,
    /// The bytes read so far, without the items of earlier chunks.
    pub(crate) buffer: Vec<u8>,
}

pub(crate) enum ListChunk {
    /// Some items, as byte ranges of `text`, of a response that goes on.
    Partial { text: String, items: Vec<Range<usize>>, rest: ListBody },
    /// The response without the items of earlier chunks, which is a valid list.
    Last(String),
}

impl ListBody {
    pub(crate) async fn next_chunk(mut self) -> Result<ListChunk, ListWatchStopReason> {
        loop {
            let read = futures::io::copy_buf((&mut self.stream).take(CHUNK_BYTES), &mut self.buffer);
            let read = timeout(IDLE_TIMEOUT, read).await.map_err(|_| ListWatchStopReason::TimedOut)?;
            if read.map_err(kube::Error::ReadEvents)? < CHUNK_BYTES {
                return Ok(ListChunk::Last(String::from_utf8(self.buffer).map_err(kube::Error::FromUtf8)?));
            }

            // The last complete item stays in the buffer, so that the commas of what remains are right.
            let mut items = complete_items(&self.buffer);
            let (Some(kept), Some(first)) = (items.pop(), items.first()) else { continue };

            let mut text = self.buffer;
            self.buffer = [&text[..first.start], &text[kept.start..]].concat();
            text.truncate(kept.start);
            let text = String::from_utf8(text).map_err(kube::Error::FromUtf8)?;
            return Ok(ListChunk::Partial { text, items, rest: self });
        }
    }
}

/// Returns the byte ranges of the complete items in the beginning of a list.
fn complete_items(bytes: &[u8]) -> Vec<Range<usize>> {
    // The bytes may end within a character.
    let text = match str::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => str::from_utf8(&bytes[..error.valid_up_to()]).unwrap_or_default(),
    };

    let mut items = Vec::new();
    // The scan fails where the bytes end, after the last complete item.
    JsonScanner::new(text).members(|scan, name| match name {
        "items" => scan.items(|scan| {
            items.push(scan.skip_value()?);
            Some(())
        }),
        _ => scan.skip_value().map(drop),
    });
    items
}
