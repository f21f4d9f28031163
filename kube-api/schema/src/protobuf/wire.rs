//! The protobuf wire format: varints, fixed-width numbers and length-delimited fields.

/// A tag is a field number, followed by this many bits for the wire type.
const WIRE_TYPE_BITS: u32 = 3;
const WIRE_TYPE_MASK: u64 = (1 << WIRE_TYPE_BITS) - 1;

/// The wire types.
const VARINT: u32 = 0;
const FIXED_64: u32 = 1;
const LENGTH_DELIMITED: u32 = 2;
const FIXED_32: u32 = 5;

/// A varint has this many bits of a number in each byte, least significant group first.
const GROUP_BITS: u32 = 7;
const GROUP_MASK: u8 = (1 << GROUP_BITS) - 1;
/// The bit that is set in every byte of a varint except the last.
const CONTINUATION_BIT: u8 = 1 << GROUP_BITS;

/// The field numbers of a map entry.
pub(super) const MAP_KEY_FIELD: u32 = 1;
pub(super) const MAP_VALUE_FIELD: u32 = 2;

/// The payload of a protobuf field.
#[derive(Debug, Clone, Copy)]
pub(super) enum WireValue<'b> {
    Number(u64),
    Fixed(u64),
    Bytes(&'b [u8]),
}

/// An iterator over a message's fields. Yields each field's number and payload, or `None` for malformed input.
#[derive(Debug, Clone)]
pub(super) struct WireReader<'b>(pub(super) &'b [u8]);

impl<'b> WireReader<'b> {
    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(GROUP_BITS as usize) {
            let (first, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(first & GROUP_MASK).checked_shl(shift)?;
            if first & CONTINUATION_BIT == 0 {
                return Some(number);
            }
        }
        None
    }

    fn take(&mut self, length: usize) -> Option<&'b [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn field(&mut self) -> Option<(u32, WireValue<'b>)> {
        let tag = self.varint()?;
        let wire = match (tag & WIRE_TYPE_MASK) as u32 {
            VARINT => WireValue::Number(self.varint()?),
            FIXED_64 => WireValue::Fixed(u64::from_le_bytes(self.take(8)?.try_into().ok()?)),
            LENGTH_DELIMITED => {
                let length = usize::try_from(self.varint()?).ok()?;
                WireValue::Bytes(self.take(length)?)
            }
            FIXED_32 => WireValue::Number(u32::from_le_bytes(self.take(4)?.try_into().ok()?).into()),
            _ => return None,
        };
        Some((u32::try_from(tag >> WIRE_TYPE_BITS).ok()?, wire))
    }
}

impl<'b> Iterator for WireReader<'b> {
    type Item = Option<(u32, WireValue<'b>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            // The start of the next field is unknown after a malformed one, so the iteration ends.
            self.0 = &[];
        }
        Some(field)
    }
}

/// A protobuf writer that emits bytes back to front, so that a message's length is known when its prefix is
/// written.
#[derive(Debug, Default)]
pub(super) struct ReverseWriter(Vec<u8>);

impl ReverseWriter {
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend(bytes.iter().rev());
    }

    pub(super) fn varint(&mut self, number: u64) {
        let groups = varint_length(number);
        for group in (0..groups).rev() {
            let bits = (number >> (GROUP_BITS as usize * group)) as u8 & GROUP_MASK;
            let continuation = if group + 1 < groups { CONTINUATION_BIT } else { 0 };
            self.0.push(bits | continuation);
        }
    }

    pub(super) fn number(&mut self, field: u32, number: u64) {
        self.varint(number);
        self.varint(tag(field, VARINT));
    }

    pub(super) fn double(&mut self, field: u32, number: f64) {
        self.raw(&number.to_le_bytes());
        self.varint(tag(field, FIXED_64));
    }

    pub(super) fn bytes(&mut self, field: u32, bytes: &[u8]) {
        self.nested(field, |out| out.raw(bytes));
    }

    pub(super) fn string(&mut self, field: u32, text: &str) {
        self.bytes(field, text.as_bytes());
    }

    /// Writes a length-delimited field whose content is produced by `write`.
    pub(super) fn nested(&mut self, field: u32, write: impl FnOnce(&mut Self)) {
        self.nested_with_extra_len(field, 0, write);
    }

    /// Like `nested`, but the length prefix also counts `extra_len` bytes that the caller sends separately.
    pub(super) fn nested_with_extra_len(
        &mut self,
        field: u32,
        extra_len: u64,
        write: impl FnOnce(&mut Self),
    ) {
        let before = self.0.len();
        write(self);
        self.varint((self.0.len() - before) as u64 + extra_len);
        self.varint(tag(field, LENGTH_DELIMITED));
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.0.reverse();
        self.0
    }
}

/// Appends fields front to back, for callers that know each length in advance.
pub(super) trait WireBuffer {
    fn put_varint(&mut self, number: u64);

    fn put_number(&mut self, field: u32, number: u64);

    /// Writes the tag and the length of a length-delimited field.
    fn put_header(&mut self, field: u32, length: usize);

    fn put_bytes(&mut self, field: u32, bytes: &[u8]);
}

impl WireBuffer for Vec<u8> {
    #[inline]
    fn put_varint(&mut self, mut number: u64) {
        while number > u64::from(GROUP_MASK) {
            self.push(number as u8 | CONTINUATION_BIT);
            number >>= GROUP_BITS;
        }
        self.push(number as u8);
    }

    #[inline]
    fn put_number(&mut self, field: u32, number: u64) {
        self.put_varint(tag(field, VARINT));
        self.put_varint(number);
    }

    #[inline]
    fn put_header(&mut self, field: u32, length: usize) {
        self.put_varint(tag(field, LENGTH_DELIMITED));
        self.put_varint(length as u64);
    }

    #[inline]
    fn put_bytes(&mut self, field: u32, bytes: &[u8]) {
        self.put_header(field, bytes.len());
        self.extend_from_slice(bytes);
    }
}

#[inline]
fn tag(field: u32, wire_type: u32) -> u64 {
    u64::from(field << WIRE_TYPE_BITS | wire_type)
}

pub(super) fn varint_length(number: u64) -> usize {
    // Zero has no significant bits, but still takes one byte.
    (number | 1).bit_width().div_ceil(GROUP_BITS) as usize
}

/// Returns the size of a length-delimited field with `length` bytes of content and a number below 16.
pub(super) fn delimited_length(length: usize) -> usize {
    1 + varint_length(length as u64) + length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reverse_writer_output_round_trips_through_reader() {
        for number in [0, 1, 127, 128, 300, 1 << 35, u64::MAX] {
            let mut out = ReverseWriter::default();
            out.nested(500, |out| {
                out.number(2, number);
                out.string(1, "ab");
            });
            let bytes = out.finish();
            let Some(Some((500, WireValue::Bytes(inner)))) = WireReader(&bytes).next() else {
                panic!("{bytes:?}")
            };
            let mut fields = WireReader(inner);
            assert!(matches!(fields.next(), Some(Some((1, WireValue::Bytes(b"ab"))))));
            assert!(matches!(fields.next(), Some(Some((2, WireValue::Number(read)))) if read == number));
            assert!(fields.next().is_none());
        }
    }
}
