//! Writes compact JSON, with the fields in upstream's order.

use serde_json::{Map, Value};

pub use crate::protobuf::FieldOrder;
use crate::scanner::plain_length;

/// Encodes a value.
pub fn to_vec(value: &Value, order: FieldOrder) -> Vec<u8> {
    let mut writer = JsonWriter::with_capacity(512);
    writer.value(value, order);
    writer.out
}

/// Encodes an object as a whole response, which ends with a newline.
pub fn to_line(object: &Value) -> Vec<u8> {
    let mut line = to_vec(object, FieldOrder::BY_KIND);
    line.push(b'\n');
    line
}

pub(crate) struct JsonWriter<'v> {
    pub(crate) out: Vec<u8>,
    /// The fields of all open objects that are still to be written, the next one last.
    pending: Vec<PendingField<'v>>,
}

struct PendingField<'v> {
    position: usize,
    key: &'v str,
    value: &'v Value,
    order: FieldOrder,
}

impl<'v> JsonWriter<'v> {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { out: Vec::with_capacity(bytes), pending: Vec::with_capacity(16) }
    }

    /// Writes `"key":`, after a comma unless it is the first of its object.
    pub(crate) fn key(&mut self, key: &str) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        self.string(key);
        self.out.push(b':');
    }

    pub(crate) fn value(&mut self, value: &'v Value, order: FieldOrder) {
        match value {
            Value::String(text) => self.string(text),
            Value::Object(object) => {
                self.out.push(b'{');
                self.fields(object, order, &[]);
                self.out.push(b'}');
            }
            Value::Array(items) if !items.is_empty() => {
                for (at, item) in items.iter().enumerate() {
                    self.out.push(if at == 0 { b'[' } else { b',' });
                    self.value(item, order);
                }
                self.out.push(b']');
            }
            other => self.serialize(other),
        }
    }

    /// Writes the fields of an object other than `omitted`, without the braces.
    pub(crate) fn fields(&mut self, object: &'v Map<String, Value>, order: FieldOrder, omitted: &[&str]) {
        let known = order.fields(object);
        let start = self.pending.len();
        let mut has_others = false;
        let fields = object.iter().filter(|(key, _)| !omitted.contains(&key.as_str()));

        // All open objects sort their known fields on one stack, which saves an allocation per object.
        for (key, value) in fields.clone() {
            match known.iter().position(|(name, _)| *name == key.as_str()) {
                Some(position) => {
                    let (_, order) = known[position];
                    self.pending.push(PendingField { position, key, value, order });
                }
                None => has_others = true,
            }
        }
        self.pending[start..].sort_unstable_by_key(|field| std::cmp::Reverse(field.position));

        while self.pending.len() > start
            && let Some(field) = self.pending.pop()
        {
            self.key(field.key);
            self.value(field.value, field.order);
        }

        // The remaining fields follow by name, which is the map's own order.
        if has_others {
            for (key, value) in fields.filter(|(key, _)| known.iter().all(|(name, _)| *name != key.as_str()))
            {
                self.key(key);
                self.value(value, order.of_other_fields());
            }
        }
    }

    /// `serde_json` looks each byte up in a table. Nearly all strings need no escaping, and are checked here a
    /// word at a time.
    #[inline]
    fn string(&mut self, text: &str) {
        if plain_length(text.as_bytes()) < text.len() {
            return self.serialize(text);
        }
        self.out.push(b'"');
        self.out.extend_from_slice(text.as_bytes());
        self.out.push(b'"');
    }

    fn serialize(&mut self, scalar: impl serde::Serialize) {
        // Writing a JSON value to a `Vec` cannot fail.
        let _ = serde_json::to_writer(&mut self.out, &scalar);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn written_json_matches_serde_json(text in "[a-z]{0,20}[\\x00-\\x7fü]?[a-z]{0,9}") {
            let value = json!({&text: [&text, 1, -1.5, null, true, {}, [], {"a": [[2]]}]});
            let out = to_vec(&value, FieldOrder::BY_NAME);
            prop_assert_eq!(String::from_utf8(out).unwrap(), value.to_string());
        }
    }
}
