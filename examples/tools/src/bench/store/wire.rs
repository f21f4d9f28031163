//! A minimal protobuf codec for etcd's messages. Generated code would cost the load generator more CPU than
//! the servers use.

use bytes::Bytes;

use crate::Failure;

/// A protobuf message builder. As in proto3, zero and empty fields are omitted.
#[derive(Debug, Default)]
pub(super) struct ProtobufMessageBuilder(Vec<u8>);

/// The value of a protobuf field: a varint or length-delimited bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ProtobufFieldValue<'a> {
    Number(i64),
    Bytes(&'a [u8]),
}

impl ProtobufMessageBuilder {
    pub(super) fn number(mut self, field: u8, number: i64) -> Self {
        if number != 0 {
            self.0.push(field << 3);
            self.varint(number.cast_unsigned());
        }
        self
    }

    pub(super) fn bytes(mut self, field: u8, bytes: &[u8]) -> Self {
        if !bytes.is_empty() {
            self.0.push(field << 3 | 2);
            self.varint(bytes.len() as u64);
            self.0.extend_from_slice(bytes);
        }
        self
    }

    pub(super) fn message(self, field: u8, message: Self) -> Self {
        self.bytes(field, &message.0)
    }

    /// Returns the message in a gRPC frame: the compression flag, the length and the payload.
    pub(super) fn framed(self) -> Bytes {
        let length = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        [&[0], length.to_be_bytes().as_slice(), &self.0].concat().into()
    }

    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push((number & 0x7f | 0x80) as u8);
            number >>= 7;
        }
        self.0.push(number as u8);
    }
}

/// Calls `visit` with each field of a message.
pub(crate) fn fields<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u64, ProtobufFieldValue<'a>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let field = match tag & 7 {
            0 => ProtobufFieldValue::Number(varint(&mut message)?.cast_signed()),
            2 => {
                let length = usize::try_from(varint(&mut message)?)?;
                let (bytes, rest) = message.split_at_checked(length).ok_or("a message is cut")?;
                message = rest;
                ProtobufFieldValue::Bytes(bytes)
            }
            other => return Err(format!("wire type {other} is not in etcd's messages").into()),
        };
        visit(tag >> 3, field)?;
    }
    Ok(())
}

fn varint(message: &mut &[u8]) -> Result<u64, Failure> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first().ok_or("a number is cut")?;
        *message = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err("a number is too long".into())
}

/// Returns an integer field, or 0 if it is absent.
pub(super) fn number(message: &[u8], field_number: u64) -> Result<i64, Failure> {
    let mut found = 0;
    fields(message, |field, value| {
        if let (true, ProtobufFieldValue::Number(number)) = (field == field_number, value) {
            found = number;
        }
        Ok(())
    })?;
    Ok(found)
}

/// Returns a bytes field, or an empty slice if it is absent.
pub(crate) fn bytes(message: &[u8], field_number: u64) -> Result<&[u8], Failure> {
    let mut found = &[][..];
    fields(message, |field, value| {
        if let (true, ProtobufFieldValue::Bytes(bytes)) = (field == field_number, value) {
            found = bytes;
        }
        Ok(())
    })?;
    Ok(found)
}

/// Returns the revision in a response's header.
pub(super) fn revision(response: &[u8]) -> Result<i64, Failure> {
    number(bytes(response, 1)?, 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protobuf_fields_round_trip() {
        let header = ProtobufMessageBuilder::default().number(3, 300);
        let message =
            ProtobufMessageBuilder::default().message(1, header).number(2, -1).bytes(5, b"value").framed();
        assert_eq!(message.get(..5), Some(&[0, 0, 0, 0, 23][..]));
        let message = &message[5..];
        assert_eq!(revision(message).unwrap(), 300);
        assert_eq!(number(message, 2).unwrap(), -1);
        assert_eq!(bytes(message, 5).unwrap(), b"value");
        assert_eq!(number(message, 9).unwrap(), 0);
        assert!(fields(&message[..message.len() - 1], |_, _| Ok(())).is_err());
    }
}
