//! Field changes as seen in other API versions, where computing them needs a converter such as a conversion
//! webhook.
//!
//! Field ownership is computed synchronously, but conversion is asynchronous. So a computation that needs a
//! conversion proceeds as if nothing had changed and records the missing comparison; the caller then performs
//! the comparison and retries.

use parking_lot::Mutex;
use serde_json::Value;

use super::compare::FieldChanges;

/// An old and a new object, to be compared after conversion to another API version.
#[derive(Debug, Clone, PartialEq)]
pub struct CrossVersionComparison {
    /// The `apiVersion` to convert to.
    pub version: String,
    pub old: Value,
    pub new: Value,
}

/// The cross-version comparisons for one write, both completed and pending.
#[derive(Debug, Default)]
pub struct CrossVersionChanges(Mutex<Vec<(CrossVersionComparison, Option<FieldChanges>)>>);

impl CrossVersionChanges {
    /// Returns the result of a comparison. If it has not been performed, records it as pending and returns no
    /// changes.
    pub fn changes(&self, version: &str, (old, new): (&Value, &Value)) -> FieldChanges {
        let mut cached = self.0.lock();
        let is_match =
            |(c, _): &&(CrossVersionComparison, _)| c.version == version && c.old == *old && c.new == *new;
        if let Some((_, changes)) = cached.iter().find(is_match) {
            return changes.clone().unwrap_or_default();
        }
        let comparison =
            CrossVersionComparison { version: version.to_owned(), old: old.clone(), new: new.clone() };
        cached.push((comparison, None));
        FieldChanges::default()
    }

    /// Returns the comparisons that have been requested but not performed.
    pub fn pending(&self) -> Vec<CrossVersionComparison> {
        let cached = self.0.lock();
        cached
            .iter()
            .filter(|(_, changes)| changes.is_none())
            .map(|(comparison, _)| comparison.clone())
            .collect()
    }

    /// Records the result of a pending comparison.
    pub fn record(&self, comparison: &CrossVersionComparison, changes: FieldChanges) {
        if let Some((_, cached)) = self.0.lock().iter_mut().find(|(cached, _)| cached == comparison) {
            *cached = Some(changes);
        }
    }
}
