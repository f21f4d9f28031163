//! Rejects writes whose result clients could not decode.
//!
//! A stored object that clients already cannot decode may still be updated, so that its finalizers can be removed.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting::{MAX_DEPTH, depth, depth_above, value_depth};
use kube_api_storage::stored::StoredObject;
use serde_json::Value;

/// `serde_json` treats an object that starts with this key as its own encoding of a `RawValue`.
const RESERVED_KEY: &str = "\"$serde_json::private::RawValue\":";
/// The nesting depth of `managedFields`, which lies inside the object and its `metadata`.
const ABOVE_MANAGED_FIELDS: usize = 2;

/// Checks that an object is decodable before admission, so that no webhook is sent an AdmissionReview that it
/// cannot decode.
pub(super) fn check_proposed(
    object: &Value,
    managed_fields: &str,
    stored: Option<&StoredObject>,
) -> Result<()> {
    let fields_depth = depth_above(managed_fields.as_bytes(), MAX_DEPTH - ABOVE_MANAGED_FIELDS);
    check_depth(value_depth(object).max(ABOVE_MANAGED_FIELDS + fields_depth.unwrap_or(0)), stored)
}

/// Checks that clients can decode the object's final JSON, after defaults, mutation and conversion.
pub(super) fn check_encoded(json: &[u8], stored: Option<&StoredObject>) -> Result<()> {
    if has_reserved_key(json) && !stored.is_some_and(|stored| has_reserved_key(&stored.bytes)) {
        let key = RESERVED_KEY.trim_end_matches(':');
        return Err(Error::bad_request(format!("the object has the reserved key {key}")));
    }
    depth_above(json, MAX_DEPTH).map_or(Ok(()), |levels| check_depth(levels, stored))
}

fn check_depth(levels: usize, stored: Option<&StoredObject>) -> Result<()> {
    let mut versions = stored.into_iter().flat_map(|stored| stored.converted.iter().chain([&stored.bytes]));
    if levels <= MAX_DEPTH || versions.any(|json| levels <= depth(json)) {
        return Ok(());
    }
    Err(Error::bad_request(format!(
        "the object is nested too deeply: {levels} levels, and at most {MAX_DEPTH} are allowed \
         (metadata.managedFields records a field 5 levels deeper than it is)"
    )))
}

fn has_reserved_key(json: &[u8]) -> bool {
    let follows_brace =
        |text: &str| text.match_indices(RESERVED_KEY).any(|(at, _)| text[..at].ends_with('{'));
    // The standard library searches with vector instructions only for up to 32 bytes.
    std::str::from_utf8(json).is_ok_and(|text| text.contains(&RESERVED_KEY[..32]) && follows_brace(text))
}
