//! Per-message lookup tables for the transcoder.

use std::ops::Range;

use super::Buffers;
use crate::protobuf::table::{FieldDescriptor, FieldPresence, MessageDescriptor, ProtobufFieldType};
use crate::protobuf::wire::{ReverseWriter, WireBuffer};
use crate::protobuf::write;

/// The most fields that a message may have, including inlined ones: one per bit of [`PresentFields::mask`].
const MAX_FIELDS: usize = 64;
/// The size of the hash table of field names.
const BUCKETS: usize = 256;
/// The content of an unused bucket. It is the index of no field, so a lookup ends there.
const FREE_BUCKET: u8 = u8::MAX;

/// The fields of a message by JSON name, and their encoding when absent.
pub(in crate::protobuf) struct MessageLayout {
    /// The message's own fields sorted by number, followed by those of each inlined message.
    fields: Vec<&'static FieldDescriptor>,
    own_fields: usize,
    inlined: Vec<InlinedMessage>,
    /// A hash table of indexes into `fields`, with linear probing.
    by_name: [u8; BUCKETS],
    /// The zero values of all fields, concatenated so that a run of absent fields is one copy.
    absent: Vec<u8>,
    /// The offset of each field in `absent`, followed by the total length.
    absent_offsets: Vec<usize>,
    /// Whether this is `PartialObjectMetadata`, for which the rest of an object need not be read.
    pub(super) is_metadata_only: bool,
}

/// A message whose fields are members of its parent's JSON object.
struct InlinedMessage {
    /// The index of the parent's field that holds the message.
    index: usize,
    fields: Range<usize>,
}

/// The fields that one JSON object has, and where their encodings are in the scratch buffer.
pub(super) struct PresentFields {
    /// Bit `n` is set if the field with index `n` is present.
    mask: u64,
    ranges: [ScratchRange; MAX_FIELDS],
}

/// A range of bytes in the scratch buffer, at half the size of a `Range<usize>`.
#[derive(Clone, Copy, Default)]
struct ScratchRange {
    start: u32,
    end: u32,
}

impl MessageLayout {
    /// Returns `None` if the message has too many fields.
    pub(in crate::protobuf) fn new(message: &'static MessageDescriptor) -> Option<Self> {
        let (fields, inlined) = flatten(message)?;
        let mut by_name = [FREE_BUCKET; BUCKETS];
        let mut absent = Vec::new();
        let mut absent_offsets = vec![0];
        for (index, field) in (0_u8..).zip(&fields) {
            // An inlined message is no JSON member, and `write` always makes it a present field.
            if field.presence != FieldPresence::Inline {
                let free = buckets(field.name.as_bytes()).find(|at| by_name[*at] == FREE_BUCKET)?;
                by_name[free] = index;
                let mut zero = ReverseWriter::default();
                write::encode_field(&mut zero, field, None);
                absent.extend(zero.finish());
            }
            absent_offsets.push(absent.len());
        }
        let own_fields = message.fields().len();
        let is_metadata_only = message.name() == "PartialObjectMetadata";
        Some(Self { fields, own_fields, inlined, by_name, absent, absent_offsets, is_metadata_only })
    }

    /// Returns the index and the descriptor of the field with this JSON name.
    #[inline]
    pub(super) fn find(&self, name: &[u8]) -> Option<(usize, &'static FieldDescriptor)> {
        for bucket in buckets(name) {
            let index = usize::from(self.by_name[bucket]);
            let field = *self.fields.get(index)?;
            if field.name.as_bytes() == name {
                return Some((index, field));
            }
        }
        None
    }

    /// Returns the encoding of a run of absent fields.
    #[inline]
    pub(super) fn absent(&self, fields: Range<usize>) -> &[u8] {
        &self.absent[self.absent_offsets[fields.start]..self.absent_offsets[fields.end]]
    }

    /// Writes the message as the field `number`, from the present fields in the scratch buffer.
    pub(super) fn write(
        &self,
        number: u32,
        present: &mut PresentFields,
        buffers: &mut Buffers<'_>,
    ) -> Option<()> {
        // Each inlined message becomes a present field of its parent, so the innermost ones go first.
        for InlinedMessage { index, fields } in self.inlined.iter().rev() {
            let start = buffers.out.len();
            let from = buffers.scratch.len();
            self.write_fields(self.fields[*index].number, fields.clone(), present, buffers);
            buffers.scratch.extend_from_slice(&buffers.out[start..]);
            buffers.out.truncate(start);
            present.insert(*index, from..buffers.scratch.len())?;
        }
        self.write_fields(number, 0..self.own_fields, present, buffers);
        Some(())
    }

    fn write_fields(
        &self,
        number: u32,
        fields: Range<usize>,
        present: &PresentFields,
        buffers: &mut Buffers<'_>,
    ) {
        // Each present field takes the place of its zero value.
        let mut length = self.absent(fields.clone()).len();
        for (index, range) in present.within(&fields) {
            length = length + range.len() - self.absent(index..index + 1).len();
        }
        buffers.out.put_header(number, length);

        let mut next = fields.start;
        for (index, range) in present.within(&fields) {
            if next < index {
                buffers.out.extend_from_slice(self.absent(next..index));
            }
            buffers.out.extend_from_slice(&buffers.scratch[range]);
            next = index + 1;
        }
        buffers.out.extend_from_slice(self.absent(next..fields.end));
    }
}

impl Default for PresentFields {
    fn default() -> Self {
        Self { mask: 0, ranges: [ScratchRange::default(); MAX_FIELDS] }
    }
}

impl PresentFields {
    /// Records a field. As in a parsed object, the last of duplicate members wins.
    #[inline]
    pub(super) fn insert(&mut self, index: usize, range: Range<usize>) -> Option<()> {
        let start = u32::try_from(range.start).ok()?;
        let end = u32::try_from(range.end).ok()?;
        *self.ranges.get_mut(index)? = ScratchRange { start, end };
        self.mask |= 1 << index;
        Some(())
    }

    /// Iterates over the present fields with these indexes, in order.
    #[inline]
    fn within(&self, fields: &Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
        let from_start = u64::MAX.unbounded_shl(fields.start as u32);
        let from_end = u64::MAX.unbounded_shl(fields.end as u32);
        let mut mask = self.mask & from_start & !from_end;

        std::iter::from_fn(move || {
            // An empty mask has 64 trailing zeros, which is out of bounds and ends the iteration.
            let index = mask.trailing_zeros() as usize;
            let ScratchRange { start, end } = *self.ranges.get(index)?;
            // Clear the lowest set bit, which is this field's.
            mask &= mask - 1;
            Some((index, start as usize..end as usize))
        })
    }
}

/// Lists a message's fields and those of its inlined messages, outermost first.
fn flatten(
    message: &'static MessageDescriptor,
) -> Option<(Vec<&'static FieldDescriptor>, Vec<InlinedMessage>)> {
    let mut fields: Vec<&FieldDescriptor> = message.fields().iter().collect();
    let mut inlined = Vec::new();
    for index in 0..MAX_FIELDS {
        if let Some(&field) = fields.get(index)
            && let (FieldPresence::Inline, ProtobufFieldType::Message(inner)) = (field.presence, &field.ty)
        {
            inlined.push(InlinedMessage { index, fields: fields.len()..fields.len() + inner.fields().len() });
            fields.extend(inner.fields());
        }
    }

    if fields.len() > MAX_FIELDS {
        return None;
    }
    Some((fields, inlined))
}

/// Returns the buckets to probe for a name. The hash reads only its length and two bytes, since a collision
/// merely costs another probe.
#[inline]
fn buckets(name: &[u8]) -> impl Iterator<Item = usize> {
    // Any multipliers give correct results. These are primes, to spread similar names over the table.
    const LENGTH_MULTIPLIER: usize = 59;
    const FIRST_BYTE_MULTIPLIER: usize = 13;

    let first = usize::from(name.first().copied().unwrap_or_default());
    let last = usize::from(name.last().copied().unwrap_or_default());
    let hash = name.len() * LENGTH_MULTIPLIER + first * FIRST_BYTE_MULTIPLIER + last;
    (hash..hash + BUCKETS).map(|bucket| bucket % BUCKETS)
}
