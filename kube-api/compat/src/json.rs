//! Deserializes JSON from Go programs, which write `null` for an empty list or map and read `null` as an
//! absent field.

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

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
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
    fn json_null_fields_are_absent_at_any_depth() {
        let read: NestedTestList = super::from_slice(br#"{"items": [{"items": null}]}"#).unwrap();
        assert_eq!(read, NestedTestList { items: vec![NestedTestList::default()] });
    }
}
