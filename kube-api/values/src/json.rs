//! Deserializes JSON from Go programs, which write `null` for an empty list or map and read `null` as an
//! absent field. Escapes JSON as they do. [`text`] and [`items`] read untyped values in the same way.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

/// Deserializes a `T`, treating `null` fields as absent so that their serde defaults apply.
///
/// # Errors
/// Fails if the input is not valid JSON or does not match `T`.
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    from_value(serde_json::from_slice(json)?)
}

/// Like [`from_slice`], for JSON that is already parsed.
///
/// # Errors
/// Fails if the value does not match `T`.
pub fn from_value<T: DeserializeOwned>(mut value: Value) -> Result<T> {
    drop_nulls(&mut value);
    serde_json::from_value(value)
}

/// Returns a string's text. Any other value reads as empty, like an absent field in Go.
#[inline]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns an array's items. Any other value reads as empty, like an absent field in Go.
#[inline]
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

/// Escapes `<`, `>`, `&`, U+2028 and U+2029 in JSON text, as Go's encoder does. The meaning is the same, but
/// upstream compares some JSON byte by byte, such as the `data` of a ControllerRevision.
pub fn escape_html(json: &[u8]) -> Cow<'_, [u8]> {
    // 0xe2 starts U+2028 and U+2029 in UTF-8. Unlike `any`, a fold has no early exit, and so can be vectorized.
    let may_need_escapes =
        json.iter().fold(false, |found, byte| found | matches!(byte, b'<' | b'>' | b'&' | 0xe2));
    if !may_need_escapes {
        return Cow::Borrowed(json);
    }

    let mut escaped = Vec::with_capacity(json.len());
    let mut rest = json;
    loop {
        let (text, tail): (&[u8], _) = match rest {
            [] => return Cow::Owned(escaped),
            [b'<', tail @ ..] => (br"\u003c", tail),
            [b'>', tail @ ..] => (br"\u003e", tail),
            [b'&', tail @ ..] => (br"\u0026", tail),
            [0xe2, 0x80, 0xa8, tail @ ..] => (br"\u2028", tail),
            [0xe2, 0x80, 0xa9, tail @ ..] => (br"\u2029", tail),
            [byte, tail @ ..] => (std::slice::from_ref(byte), tail),
        };
        escaped.extend_from_slice(text);
        rest = tail;
    }
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                drop_nulls(item);
            }
        }
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            for field in fields.values_mut() {
                drop_nulls(field);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct NestedTestList {
        items: Vec<NestedTestList>,
    }

    #[test]
    fn json_html_escapes_match_go() {
        let escaped = super::escape_html("[\"<a> && €\u{2028}\u{2029}\"]".as_bytes());
        assert_eq!(escaped, r#"["\u003ca\u003e \u0026\u0026 €\u2028\u2029"]"#.as_bytes());
    }

    #[test]
    fn json_null_fields_are_absent_at_any_depth() {
        let read: NestedTestList = super::from_slice(br#"{"items": [{"items": null}]}"#).unwrap();
        assert_eq!(read, NestedTestList { items: vec![NestedTestList::default()] });
    }
}
