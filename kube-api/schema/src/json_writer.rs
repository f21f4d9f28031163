//! Writes the same compact JSON as `serde_json`, which looks each byte of a string up in a table. Nearly all
//! strings of an object need no escaping, and are checked here a word at a time.

use serde_json::{Result, Value, to_writer};

use crate::scanner::plain_length;

/// Writes `"key":value`.
pub(crate) fn write_field(out: &mut Vec<u8>, key: &str, value: &Value) -> Result<()> {
    write_string(out, key)?;
    out.push(b':');
    write_value(out, value)
}

fn write_value(out: &mut Vec<u8>, value: &Value) -> Result<()> {
    match value {
        Value::String(text) => write_string(out, text)?,
        Value::Object(fields) if !fields.is_empty() => {
            for (at, (key, value)) in fields.iter().enumerate() {
                out.push(if at == 0 { b'{' } else { b',' });
                write_field(out, key, value)?;
            }
            out.push(b'}');
        }
        Value::Array(items) if !items.is_empty() => {
            for (at, item) in items.iter().enumerate() {
                out.push(if at == 0 { b'[' } else { b',' });
                write_value(out, item)?;
            }
            out.push(b']');
        }
        other => to_writer(out, other)?,
    }
    Ok(())
}

#[inline]
fn write_string(out: &mut Vec<u8>, text: &str) -> Result<()> {
    if plain_length(text.as_bytes()) < text.len() {
        return to_writer(out, text);
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn written_json_matches_serde_json(text in "[a-z]{0,20}[\\x00-\\x7fü]?[a-z]{0,9}") {
            let (value, mut out) = (json!({&text: [&text, 1, -1.5, null, true, {}, [], {"a": [[2]]}]}), Vec::new());
            write_value(&mut out, &value).unwrap();
            prop_assert_eq!(String::from_utf8(out).unwrap(), value.to_string());
        }
    }
}
