//! Numbers and bytes as protobuf writes them.

/// The payload of a field.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wire<'b> {
    Number(u64),
    Fixed(u64),
    Bytes(&'b [u8]),
}

/// The fields of a message one after another: number and payload, or `None` for what is malformed.
#[derive(Debug, Clone)]
pub(super) struct Reader<'b>(pub(super) &'b [u8]);

impl<'b> Reader<'b> {
    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let (first, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(first & 0x7f).checked_shl(shift)?;
            if first & 0x80 == 0 {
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

    fn field(&mut self) -> Option<(u32, Wire<'b>)> {
        let tag = self.varint()?;
        let wire = match tag & 7 {
            0 => Wire::Number(self.varint()?),
            1 => Wire::Fixed(u64::from_le_bytes(self.take(8)?.try_into().ok()?)),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                Wire::Bytes(self.take(length)?)
            }
            5 => Wire::Number(u32::from_le_bytes(self.take(4)?.try_into().ok()?).into()),
            _ => return None,
        };
        Some((u32::try_from(tag >> 3).ok()?, wire))
    }
}

impl<'b> Iterator for Reader<'b> {
    type Item = Option<(u32, Wire<'b>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field)
    }
}

/// Bytes from the last to the first. A message is preceded by its length, which is known once it has been written.
#[derive(Debug, Default)]
pub(super) struct Backwards(Vec<u8>);

impl Backwards {
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend(bytes.iter().rev());
    }

    pub(super) fn varint(&mut self, number: u64) {
        let groups = (u64::BITS - (number | 1).leading_zeros()).div_ceil(7);
        for group in (0..groups).rev() {
            let more = if group + 1 < groups { 0x80 } else { 0 };
            self.0.push((number >> (7 * group)) as u8 & 0x7f | more);
        }
    }

    fn tag(&mut self, field: u32, wire: u32) {
        self.varint(u64::from(field << 3 | wire));
    }

    pub(super) fn number(&mut self, field: u32, number: u64) {
        self.varint(number);
        self.tag(field, 0);
    }

    pub(super) fn double(&mut self, field: u32, number: f64) {
        self.raw(&number.to_le_bytes());
        self.tag(field, 1);
    }

    pub(super) fn bytes(&mut self, field: u32, bytes: &[u8]) {
        self.nested(field, |out| out.raw(bytes));
    }

    pub(super) fn text(&mut self, field: u32, text: &str) {
        self.bytes(field, text.as_bytes());
    }

    /// A field whose content `write` writes.
    pub(super) fn nested(&mut self, field: u32, write: impl FnOnce(&mut Self)) {
        self.nested_before(field, 0, write);
    }

    /// The same with so many more bytes that are not here.
    pub(super) fn nested_before(&mut self, field: u32, more: u64, write: impl FnOnce(&mut Self)) {
        let before = self.0.len();
        write(self);
        self.varint((self.0.len() - before) as u64 + more);
        self.tag(field, 2);
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.0.reverse();
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_backwards_reads_forwards() {
        for number in [0, 1, 127, 128, 300, 1 << 35, u64::MAX] {
            let mut out = Backwards::default();
            out.nested(500, |out| {
                out.number(2, number);
                out.text(1, "ab");
            });
            let bytes = out.finish();
            let Some(Some((500, Wire::Bytes(inner)))) = Reader(&bytes).next() else { panic!("{bytes:?}") };
            let mut fields = Reader(inner);
            assert!(matches!(fields.next(), Some(Some((1, Wire::Bytes(b"ab"))))));
            assert!(matches!(fields.next(), Some(Some((2, Wire::Number(read)))) if read == number));
            assert!(fields.next().is_none());
        }
    }
}
