//! Converts JSON text to protobuf in one pass, without building a [`Value`](serde_json::Value).
//!
//! The transcoder handles compact JSON with the expected types, which is what the store holds. A field with
//! anything else is parsed and passed to the general encoder in `write`, so the output is always the same as
//! that encoder's.

mod layout;
mod memo;
mod scalar;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::RefCell;

pub(super) use self::layout::MessageLayout;
use self::layout::PresentFields;
use self::memo::{Member, MemberMemo, MemberPath};
use super::table::{FieldDescriptor, MessageDescriptor, ProtobufFieldType};
use super::wire::{MAP_KEY_FIELD, MAP_VALUE_FIELD, ReverseWriter, WireBuffer};
use super::{is_stored_secret, write};
pub(super) use crate::scanner::JsonScanner;

/// Messages that are nested more deeply go to the general encoder, which bounds the recursion.
const MAX_DEPTH: u8 = 32;

thread_local! {
    /// A memo per request would start empty for every single object, and occupy memory for every open watch.
    static MEMO: RefCell<MemberMemo> = RefCell::default();
}

/// Appends a JSON object to `out` as the field `number` of type `message`. Returns `None`, and leaves `out`
/// unchanged, if the text is malformed or needs the general encoder as a whole.
pub(super) fn transcode(
    out: &mut Vec<u8>,
    number: u32,
    message: &'static MessageDescriptor,
    json: &[u8],
) -> Option<()> {
    let start = out.len();
    let result = MEMO.with_borrow_mut(|memo| {
        // The memo outlives the object, so it must not see a Secret.
        let memo = if is_stored_secret(json) { None } else { Some(memo) };
        let mut transcoder = Transcoder { json: JsonScanner::new(json), memo };
        let buffers = Buffers { out, scratch: &mut Vec::with_capacity(json.len()) };
        transcoder.root(number, message, buffers)
    });
    if result.is_none() {
        out.truncate(start);
    }
    result
}

/// The conversion of one object. Its methods return `None` to hand the input to the general encoder, which
/// either encodes it or finds it malformed.
struct Transcoder<'a> {
    json: JsonScanner<'a>,
    memo: Option<&'a mut MemberMemo>,
}

/// The result of converting one member of a JSON object.
enum MemberOutcome {
    /// The member was encoded as the field with this index in the [`MessageLayout`].
    Written { index: usize },
    /// The message has no field of the member's name.
    Skipped,
}

/// JSON members come in any order and protobuf fields by number, so a message collects its fields at the end of
/// `scratch` and then copies them to `out` in order. The two buffers swap roles at each nesting level, which
/// saves copying the result back.
struct Buffers<'a> {
    out: &'a mut Vec<u8>,
    scratch: &'a mut Vec<u8>,
}

impl Buffers<'_> {
    fn reborrow(&mut self) -> Buffers<'_> {
        Buffers { out: self.out, scratch: self.scratch }
    }

    fn swapped(&mut self) -> Buffers<'_> {
        Buffers { out: self.scratch, scratch: self.out }
    }
}

impl Transcoder<'_> {
    fn root(&mut self, number: u32, message: &'static MessageDescriptor, buffers: Buffers<'_>) -> Option<()> {
        let layout = message.layout()?;
        self.message(number, layout, MemberPath::ROOT, buffers)?;
        if !layout.is_metadata_only && !self.json.rest().is_empty() {
            return None;
        }
        Some(())
    }

    fn message(
        &mut self,
        number: u32,
        layout: &'static MessageLayout,
        path: MemberPath,
        mut buffers: Buffers<'_>,
    ) -> Option<()> {
        if path.depth >= MAX_DEPTH {
            return None;
        }

        let start = buffers.scratch.len();
        let mut present = PresentFields::default();
        let mut position = path;
        let mut has_more = self.json.open(*b"{}")?;
        while has_more {
            let json = self.json.rest();
            let from = buffers.scratch.len();
            let remembered = self.memo.as_deref_mut().and_then(|memo| memo.get(position, layout, json));
            let index = if let Some(member) = remembered {
                buffers.scratch.extend_from_slice(member.encoded);
                // The remembered text includes the comma or brace that ends the member.
                has_more = self.json.advance(member.json.len())?.ends_with(b",");
                member.index
            } else {
                let index = match self.member(layout, path, buffers.swapped())? {
                    MemberOutcome::Written { index } => Some(index),
                    MemberOutcome::Skipped => None,
                };
                has_more = self.json.next(b'}')?;
                if let Some(memo) = &mut self.memo {
                    let json = self.json.consumed_of(json);
                    let encoded = buffers.scratch.get(from..)?;
                    memo.insert(position, layout, Member { json, index, encoded });
                }
                index
            };

            let Some(index) = index else {
                position = position.next();
                continue;
            };
            position = path.after(index);
            present.insert(index, from..buffers.scratch.len())?;

            // `PartialObjectMetadata` has a single field, so the rest of the object need not be read.
            if layout.is_metadata_only && path.depth == 0 {
                break;
            }
        }

        layout.write(number, &mut present, &mut buffers)?;
        buffers.scratch.truncate(start);
        Some(())
    }

    /// Writes the next member of an object, or skips it if the message has no field for it.
    #[inline(never)]
    fn member(
        &mut self,
        layout: &MessageLayout,
        path: MemberPath,
        buffers: Buffers<'_>,
    ) -> Option<MemberOutcome> {
        let Some((index, field)) = layout.find(&self.json.key()?) else {
            self.json.skip()?;
            return Some(MemberOutcome::Skipped);
        };
        if self.json.literal(b"null").is_some() {
            buffers.out.extend_from_slice(layout.absent(index..index + 1));
        } else {
            self.field(field, path.inside(index), buffers)?;
        }
        Some(MemberOutcome::Written { index })
    }

    fn field(&mut self, field: &FieldDescriptor, path: MemberPath, mut buffers: Buffers<'_>) -> Option<()> {
        let json = self.json.rest();
        let start = buffers.out.len();
        let scratch_start = buffers.scratch.len();
        if self.value(field.number, &field.ty, path, buffers.reborrow()).is_some() {
            return Some(());
        }

        // The value is unusual. Undo the attempt, so that only this field takes the slow path.
        self.json = JsonScanner::new(json);
        buffers.out.truncate(start);
        buffers.scratch.truncate(scratch_start);
        self.general_field(field, buffers.out)
    }

    #[cold]
    fn general_field(&mut self, field: &FieldDescriptor, out: &mut Vec<u8>) -> Option<()> {
        #[cfg(test)]
        tests::GENERAL_FIELDS.set(tests::GENERAL_FIELDS.get() + 1);
        let value = self.json.parse()?;
        let mut writer = ReverseWriter::default();
        write::encode_field(&mut writer, field, Some(&value));
        out.extend(writer.finish());
        Some(())
    }

    #[inline]
    fn value(
        &mut self,
        number: u32,
        ty: &ProtobufFieldType,
        path: MemberPath,
        buffers: Buffers<'_>,
    ) -> Option<()> {
        match ty {
            ProtobufFieldType::Message(message) => self.message(number, message.layout()?, path, buffers),
            ProtobufFieldType::List(item) => self.list(number, item, path, buffers),
            ProtobufFieldType::Map(item) => self.map(number, item, path, buffers),
            _ => scalar::transcode(&mut self.json, number, ty, buffers.out),
        }
    }

    fn list(
        &mut self,
        number: u32,
        item: &ProtobufFieldType,
        mut path: MemberPath,
        mut buffers: Buffers<'_>,
    ) -> Option<()> {
        let mut has_more = self.json.open(*b"[]")?;
        while has_more {
            self.value(number, item, path, buffers.reborrow())?;
            has_more = self.json.next(b']')?;
            path = path.next();
        }
        Some(())
    }

    /// Writes a map, provided that its keys are sorted and unique.
    fn map(
        &mut self,
        number: u32,
        item: &ProtobufFieldType,
        mut path: MemberPath,
        mut buffers: Buffers<'_>,
    ) -> Option<()> {
        let start = buffers.scratch.len();
        let mut previous = None::<Cow<'_, [u8]>>;
        let mut has_more = self.json.open(*b"{}")?;
        while has_more {
            let key = self.json.key()?;
            if previous.as_ref().is_some_and(|previous| *previous >= key) {
                return None;
            }

            // An entry is built in the scratch buffer, because its length precedes it.
            buffers.scratch.put_bytes(MAP_KEY_FIELD, &key);
            self.value(MAP_VALUE_FIELD, item, path, buffers.swapped())?;
            buffers.out.put_bytes(number, buffers.scratch.get(start..)?);
            buffers.scratch.truncate(start);
            has_more = self.json.next(b'}')?;
            path = path.next();
            previous = Some(key);
        }
        Some(())
    }
}
