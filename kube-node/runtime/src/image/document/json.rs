//! Decodes untrusted JSON that a Go program wrote.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::complexity::check_complexity;

/// The maximum number of values in a manifest or index. An index of a thousand images has about 32,000.
const MAX_MANIFEST_VALUES: usize = 64_000;
/// The fields of an image config that are sets. Their keys count even if the values are `null`.
const SET_FIELDS: [&str; 2] = ["Volumes", "ExposedPorts"];

/// Decodes a manifest or an index.
pub(in crate::image) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_value(parse(bytes, MAX_MANIFEST_VALUES)?)
}

/// Parses a document of at most `max_values` values. Its `null` fields are dropped, because Go encodes nil slices
/// and maps as `null`.
pub(super) fn parse(bytes: &[u8], max_values: usize) -> serde_json::Result<Value> {
    check_complexity(bytes, max_values)?;

    let mut json = serde_json::from_slice(bytes)?;
    drop_null_fields(&mut json);
    Ok(json)
}

fn drop_null_fields(json: &mut Value) {
    match json {
        Value::Array(items) => {
            for item in items {
                drop_null_fields(item);
            }
        }
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for (name, value) in fields {
                if !SET_FIELDS.contains(&name.as_str()) {
                    drop_null_fields(value);
                }
            }
        }
        _ => {}
    }
}
