//! Removes repeated owner references from a submitted object.

use std::collections::HashSet;

use kube_api_schema::object::text;
use serde_json::Value;

use crate::policy::admission::Recorder;

/// The points of a write at which duplicates are removed, as the warning names them.
pub(super) const AS_SUBMITTED: &str = "";
pub(super) const AFTER_MUTATION: &str = " after mutating admission happens";

/// Keeps the first of identical owner references, and warns the client about the others.
pub(super) fn deduplicate(object: &mut Value, when: &str, recorder: &Recorder) {
    let references = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("ownerReferences"));
    let Some(Value::Array(references)) = references else { return };
    if references.len() < 2 {
        return;
    }

    let mut seen = HashSet::new();
    let mut repeated = Vec::new();
    references.retain(|reference| {
        let is_first = seen.insert(reference.clone());
        if !is_first {
            repeated.push(text(reference, "/uid").to_owned());
        }
        is_first
    });

    if !repeated.is_empty() {
        recorder.warn(format!(
            ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, \
             and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            repeated.join(", ")
        ));
    }
}
