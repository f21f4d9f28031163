//! Long lists, made piece by piece while somebody reads.

use bytes::Bytes;
use serde_json::Value;

/// What one piece holds, in bytes. A client that does not read leaves a few of them waiting.
pub const PIECE: usize = 16 * 1024;

/// What a list has many of.
pub trait Item {
    /// How many bytes it has.
    fn length(&self) -> usize;

    /// Adds all of it to a piece.
    fn write(&self, out: &mut Vec<u8>);

    /// Adds its beginning to a piece, and answers the rest without copying it.
    fn split(self, head: &mut Vec<u8>) -> Bytes;
}

impl Item for Bytes {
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

/// Items one after another, with something before, between and after them.
#[derive(Debug)]
pub struct List<I> {
    items: I,
    /// The next piece so far.
    open: Vec<u8>,
    /// An item that is a piece of its own, as it is.
    whole: Option<Bytes>,
    is_first: bool,
    between: &'static [u8],
    tail: Option<Bytes>,
}

impl<I: Iterator<Item: Item>> List<I> {
    /// JSON that ends with a list: `fields` is an object, and the items are added to it under `name`.
    pub fn new(fields: &Value, name: &str, items: I) -> Self {
        let mut head = fields.to_string();
        head.truncate(head.len().saturating_sub(1));
        head.push_str(&format!(",\"{name}\":["));
        Self::between(head.into_bytes(), b",", items, Bytes::from_static(b"]}"))
    }

    /// The items after `head`, with `between` between them and `tail` after the last.
    pub fn between(head: Vec<u8>, between: &'static [u8], items: I, tail: Bytes) -> Self {
        Self { items, open: head, whole: None, is_first: true, between, tail: Some(tail) }
    }

    /// How many bytes there will be around items that have so many together.
    pub fn size(&self, items: usize, bytes: usize) -> u64 {
        let between = items.saturating_sub(1) * self.between.len();
        (self.open.len() + bytes + between + self.tail.as_ref().map_or(0, Bytes::len)) as u64
    }

    /// Makes room for a list of this size at once, as far as it is one piece.
    pub fn reserve(&mut self, size: u64) {
        let room = usize::try_from(size).unwrap_or(PIECE).min(PIECE);
        self.open.reserve_exact(room.saturating_sub(self.open.len()));
    }
}

impl<I: Iterator<Item: Item>> Iterator for List<I> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(item) = self.whole.take() {
            return Some(item);
        }
        while self.tail.is_some() {
            let Some(item) = self.items.next() else {
                self.open.extend_from_slice(&self.tail.take().unwrap_or_default());
                break;
            };
            if !std::mem::replace(&mut self.is_first, false) {
                self.open.extend_from_slice(self.between);
            }
            if item.length() >= PIECE / 2 {
                self.whole = Some(item.split(&mut self.open));
                break;
            }
            // Two bytes are left for the end.
            if self.open.len() + item.length() + 2 > PIECE {
                let mut next = Vec::with_capacity(PIECE);
                item.write(&mut next);
                return Some(std::mem::replace(&mut self.open, next).into());
            }
            item.write(&mut self.open);
        }
        let piece = std::mem::take(&mut self.open);
        if piece.is_empty() { self.whole.take() } else { Some(piece.into()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn long_items_follow_each_other_with_nothing_between() {
        let items = vec![Bytes::from(vec![b'x'; PIECE]); 3];
        let list = List::between(b"<".to_vec(), b"", items.clone().into_iter(), Bytes::from_static(b">"));
        assert_eq!(list.collect::<Vec<_>>().concat(), [b"<", &items.concat()[..], b">"].concat());
    }

    #[test]
    fn the_pieces_are_the_list() {
        let text = |length: usize| json!({"a": "x".repeat(length)});
        let many = (0..2_000).map(|at| text(at % 100)).collect();
        for items in [vec![], vec![text(1)], vec![text(PIECE); 3], vec![text(9), text(PIECE), text(9)], many]
        {
            let encoded: Vec<Bytes> = items.iter().map(|item: &Value| item.to_string().into()).collect();
            let (count, bytes) = (encoded.len(), encoded.iter().map(Bytes::len).sum());
            let list = List::new(&json!({"kind": "L"}), "items", encoded.into_iter());
            let size = list.size(count, bytes);
            let pieces: Vec<Bytes> = list.collect();
            assert!(pieces.iter().all(|piece| !piece.is_empty() && piece.len() <= PIECE + 16));
            let whole = pieces.concat();
            assert_eq!(whole.len() as u64, size);
            assert_eq!(
                serde_json::from_slice::<Value>(&whole).unwrap(),
                json!({"kind": "L", "items": items})
            );
        }
    }
}
