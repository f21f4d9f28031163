//! Rejects writes whose result clients could not decode.
//!
//! A stored object that clients already cannot decode may still be updated, so that its finalizers can be removed.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting::{MAX_DEPTH, depth, depth_above, value_depth};
use kube_api_storage::stored::StoredObject;
use serde_json::Value;

/// `serde_json` treats an object that starts with this key as its own encoding of a `RawValue`.
const RESERVED_KEY: &str = "\"$serde_json::private::RawValue\":";
/// The length of the longest pattern that the standard library searches for with vector instructions.
const MAX_VECTORIZED_PATTERN: usize = 32;
/// The nesting depth of `managedFields`, which lies inside the object and its `metadata`.
const ABOVE_MANAGED_FIELDS: usize = 2;

/// Checks that an object is decodable before admission, so that no webhook is sent an AdmissionReview that it
/// cannot decode.
pub(super) fn check_proposed(
    object: &Value,
    managed_fields: &str,
    stored: Option<&StoredObject>,
) -> Result<()> {
    // The exact depth of `managedFields` matters only if it exceeds the limit.
    let excessive_depth = depth_above(managed_fields.as_bytes(), MAX_DEPTH - ABOVE_MANAGED_FIELDS);
    let managed_fields_depth = ABOVE_MANAGED_FIELDS + excessive_depth.unwrap_or(0);
    check_depth(value_depth(object).max(managed_fields_depth), stored)
}

/// Checks that clients can decode the object's final JSON, after defaults, mutation and conversion.
pub(super) fn check_encoded(json: &[u8], stored: Option<&StoredObject>) -> Result<()> {
    if has_reserved_key(json) && !stored.is_some_and(|stored| has_reserved_key(&stored.bytes)) {
        let key = RESERVED_KEY.trim_end_matches(':');
        return Err(Error::bad_request(format!("the object has the reserved key {key}")));
    }

    match depth_above(json, MAX_DEPTH) {
        Some(levels) => check_depth(levels, stored),
        None => Ok(()),
    }
}

/// Rejects an object that is nested more deeply than both the limit and the object that it replaces.
fn check_depth(levels: usize, stored: Option<&StoredObject>) -> Result<()> {
    if levels <= MAX_DEPTH || stored.is_some_and(|stored| levels <= stored_depth(stored)) {
        return Ok(());
    }
    Err(Error::bad_request(format!(
        "the object is nested too deeply: {levels} levels, and at most {MAX_DEPTH} are allowed \
         (metadata.managedFields records a field 5 levels deeper than it is)"
    )))
}

/// Returns the depth of a stored object, in its storage version or in the requested one, whichever is greater.
fn stored_depth(stored: &StoredObject) -> usize {
    let converted_depth = stored.converted.as_deref().map_or(0, depth);
    depth(&stored.bytes).max(converted_depth)
}

fn has_reserved_key(json: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(json) else { return false };

    // This runs for every write, so a fast search for the start of the key comes first.
    if !text.contains(&RESERVED_KEY[..MAX_VECTORIZED_PATTERN]) {
        return false;
    }
    text.match_indices(RESERVED_KEY).any(|(start, _)| text[..start].ends_with('{'))
}
