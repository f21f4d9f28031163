//! Removes repeated owner references from a submitted object.

use std::collections::HashSet;

use kube_api_schema::object::text;
use serde_json::Value;

use crate::policy::admission::Recorder;

/// The point of a write at which duplicates are removed. The warning names it, since a duplicate that appears
/// after mutation is not the client's fault.
#[derive(Debug, Clone, Copy)]
pub(super) enum WriteStage {
    /// Before mutating admission.
    Submitted,
    /// After mutating admission.
    Mutated,
}

/// Keeps the first of identical owner references, and warns the client about the others.
pub(super) fn deduplicate(object: &mut Value, stage: WriteStage, recorder: &Recorder) {
    let references = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("ownerReferences"));
    let Some(Value::Array(references)) = references else { return };
    if references.len() < 2 {
        return;
    }

    let mut seen = HashSet::new();
    let mut duplicate_uids = Vec::new();
    references.retain(|reference| {
        let is_first = seen.insert(reference.clone());
        if !is_first {
            duplicate_uids.push(text(reference, "/uid").to_owned());
        }
        is_first
    });
    if duplicate_uids.is_empty() {
        return;
    }

    let when = match stage {
        WriteStage::Submitted => "",
        WriteStage::Mutated => " after mutating admission happens",
    };
    recorder.warn(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, \
         and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        duplicate_uids.join(", ")
    ));
}
