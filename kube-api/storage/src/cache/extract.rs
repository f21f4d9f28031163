//! Extracts a few values from a JSON document without building the rest.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

/// Returns the values at the given JSON pointers (RFC 6901, through objects only), with `Null` for missing
/// ones. Everything else is skipped, because this runs on every change and usually needs only a few fields.
pub(super) fn extract_values(document: &[u8], pointers: &[&str]) -> serde_json::Result<Vec<Value>> {
    let mut values = vec![Value::Null; pointers.len()];
    let pending = pointers.iter().enumerate();
    let pending = pending.filter_map(|(slot, pointer)| Some((pointer.strip_prefix('/')?, slot))).collect();
    let mut reader = serde_json::Deserializer::from_slice(document);
    JsonPointerExtractor { pending, values: &mut values }.deserialize(&mut reader)?;
    reader.end()?;
    Ok(values)
}

/// The unmatched suffix of each JSON pointer, with the index of its value in the result.
type UnresolvedJsonPointers<'p> = Vec<(&'p str, usize)>;

struct JsonPointerExtractor<'p, 'v> {
    pending: UnresolvedJsonPointers<'p>,
    values: &'v mut [Value],
}

impl JsonPointerExtractor<'_, '_> {
    fn put(&mut self, slot: usize, value: Value) {
        if let Some(target) = self.values.get_mut(slot) {
            *target = value;
        }
    }
}

/// Deserializes a JSON object key, and returns the JSON pointers whose next segment is that key.
struct JsonPointerKeyMatcher<'a, 'p>(&'a [(&'p str, usize)]);

impl<'de, 'p> DeserializeSeed<'de> for JsonPointerKeyMatcher<'_, 'p> {
    type Value = UnresolvedJsonPointers<'p>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'p> Visitor<'_> for JsonPointerKeyMatcher<'_, 'p> {
    type Value = UnresolvedJsonPointers<'p>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Self::Value, E> {
        let below = |(pointer, slot): &(&'p str, usize)| {
            let rest = pointer.strip_prefix(key)?;
            let rest = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
            Some((rest, *slot))
        };
        Ok(self.0.iter().filter_map(below).collect())
    }
}

impl<'de> DeserializeSeed<'de> for JsonPointerExtractor<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonPointerExtractor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(pending) = map.next_key_seed(JsonPointerKeyMatcher(&self.pending))? {
            if pending.is_empty() {
                map.next_value::<IgnoredAny>()?;
            } else if let [("", slot)] = pending[..] {
                self.put(slot, map.next_value()?);
            } else if pending.iter().any(|(rest, _)| rest.is_empty()) {
                let value: Value = map.next_value()?;
                for (rest, slot) in pending {
                    let pointer = if rest.is_empty() { String::new() } else { format!("/{rest}") };
                    self.put(slot, value.pointer(&pointer).cloned().unwrap_or_default());
                }
            } else {
                map.next_value_seed(JsonPointerExtractor { pending, values: &mut *self.values })?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extracted_values_match_json_pointer_lookup() {
        let document = json!({"metadata": {"name": "a\"b", "labels": {"x": "y"}, "more": [1, {"name": "no"}]},
            "spec": {"nodeName": "n", "nodeNames": 1, "deep": {"er": [true, null]}}, "status": null, "f": 1.5, "text": "t"});
        let pointers = [
            "/metadata/name",
            "/metadata/labels",
            "/spec/nodeName",
            "/spec/deep/er",
            "/spec/deep",
            "/status/phase",
            "/text/below",
            "/f/below",
            "/metadata/more/name",
            "/missing",
            "/metadata/name",
        ];
        let expected: Vec<_> =
            pointers.iter().map(|pointer| document.pointer(pointer).cloned().unwrap_or_default()).collect();
        assert_eq!(extract_values(document.to_string().as_bytes(), &pointers).unwrap(), expected);
    }

    #[test]
    fn extract_rejects_malformed_json() {
        for text in ["{", "{\"a\":1}x", "{\"a\":[1}", ""] {
            assert!(extract_values(text.as_bytes(), &["/b"]).is_err(), "{text}");
        }
    }
}
