//! Remembers the members of recent objects, with their encodings.
//!
//! Neighbours in a list mostly come from one template, so most of their members have the same text. Comparing
//! that text is far cheaper than converting it. A hit needs the same message and the same text, so a hash
//! collision is only a miss.

use super::layout::MessageLayout;

const SLOT_BITS: u32 = 10;
/// The limit for a member's text and encoding together, which bounds the memo to 4 MiB. Pods fill about 30 KiB.
const MAX_SLOT_BYTES: usize = 4096;
/// A member that keeps changing, such as `metadata`, is copied into the memo only [`COPIES_PER_INTERVAL`] times
/// in this many misses.
const RETRY_INTERVAL: u8 = 16;
const COPIES_PER_INTERVAL: u8 = 2;
/// The multiplier of Fibonacci hashing, which mixes its input into the high bits that select a slot.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// A position in an object, as a hash of the fields and list indexes that lead to it.
#[derive(Clone, Copy)]
pub(super) struct MemberPath {
    hash: u64,
    /// The number of enclosing messages.
    pub(super) depth: u8,
}

impl MemberPath {
    pub(super) const ROOT: Self = Self { hash: 0, depth: 0 };

    /// Returns the position of the value of the field with this index.
    #[inline]
    pub(super) fn inside(self, index: usize) -> Self {
        Self { depth: self.depth + 1, ..self.step(index) }
    }

    /// Returns the position of the member that follows the field with this index. Counting members instead
    /// would let one additional member displace all later ones.
    #[inline]
    pub(super) fn after(self, index: usize) -> Self {
        self.step(!index)
    }

    /// Returns the position of the next list item, map value or unknown member.
    #[inline]
    pub(super) fn next(self) -> Self {
        self.step(1 << 16)
    }

    #[inline]
    fn step(self, step: usize) -> Self {
        let mixed = self.hash.rotate_left(26) ^ step as u64;
        Self { hash: mixed.wrapping_add(1).wrapping_mul(GOLDEN_RATIO), ..self }
    }

    fn slot(self) -> usize {
        (self.hash >> (u64::BITS - SLOT_BITS)) as usize
    }
}

/// A member of a JSON object.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    /// The name, the value, and the comma or brace that ends them.
    pub(super) json: &'a [u8],
    /// The index of the field in its [`MessageLayout`], or `None` if the message lacks it.
    pub(super) index: Option<usize>,
    pub(super) encoded: &'a [u8],
}

/// A direct-mapped cache of the last member at each position.
pub(super) struct MemberMemo(Box<[Slot]>);

#[derive(Clone, Default)]
struct Slot {
    layout: Option<&'static MessageLayout>,
    depth: u8,
    misses: u8,
    index: Option<u8>,
    json_length: u16,
    /// The JSON text, followed by its encoding.
    bytes: Vec<u8>,
}

impl Default for MemberMemo {
    fn default() -> Self {
        Self(vec![Slot::default(); 1 << SLOT_BITS].into())
    }
}

impl MemberMemo {
    /// Returns the remembered member of this message, if `json` starts with it.
    #[inline]
    pub(super) fn get(
        &mut self,
        path: MemberPath,
        layout: &MessageLayout,
        json: &[u8],
    ) -> Option<Member<'_>> {
        let slot = self.0.get_mut(path.slot())?;
        let (text, encoded) = slot.bytes.split_at_checked(slot.json_length.into())?;
        let is_same_message = slot.depth == path.depth && std::ptr::eq(slot.layout?, layout);
        if !is_same_message || !json.starts_with(text) {
            return None;
        }

        slot.misses = 0;
        Some(Member { json: text, index: slot.index.map(usize::from), encoded })
    }

    #[cfg(test)]
    pub(super) fn contains(&self, text: &str) -> bool {
        self.0.iter().any(|slot| String::from_utf8_lossy(&slot.bytes).contains(text))
    }

    /// Records a miss, and remembers the member unless this position keeps missing.
    #[inline]
    pub(super) fn insert(&mut self, path: MemberPath, layout: &'static MessageLayout, member: Member<'_>) {
        let length = member.json.len() + member.encoded.len();
        if length > MAX_SLOT_BYTES {
            return;
        }

        let Some(slot) = self.0.get_mut(path.slot()) else { return };
        if slot.misses < COPIES_PER_INTERVAL {
            slot.layout = Some(layout);
            slot.depth = path.depth;
            slot.index = member.index.map(|index| index as u8);
            slot.json_length = member.json.len() as u16;
            slot.bytes.clear();
            slot.bytes.reserve_exact(length);
            slot.bytes.extend_from_slice(member.json);
            slot.bytes.extend_from_slice(member.encoded);
        }
        slot.misses = (slot.misses + 1) % RETRY_INTERVAL;
    }
}
