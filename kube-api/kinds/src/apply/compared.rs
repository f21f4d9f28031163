//! What changes in versions that only a converter can show.
//!
//! Owners are decided without waiting for anybody, and a converter makes others wait. So a decision that needs one goes on as if nothing had changed, and
//! notes what it wanted to know; whoever asked for it finds that out and decides again.

use parking_lot::Mutex;
use serde_json::Value;

use super::compare::Changes;

/// Two objects that are compared as another version shows them.
#[derive(Debug, Clone, PartialEq)]
pub struct Comparison {
    /// The other version, as in `apiVersion`.
    pub version: String,
    pub old: Value,
    pub new: Value,
}

/// Comparisons for one decision: those that were made, and those that are missing.
#[derive(Debug, Default)]
pub struct Compared(Mutex<Vec<(Comparison, Option<Changes>)>>);

impl Compared {
    /// What a comparison has shown. One that nobody has made is missing from now on.
    pub fn changes(&self, version: &str, (old, new): (&Value, &Value)) -> Changes {
        let mut known = self.0.lock();
        let is_it = |(c, _): &&(Comparison, _)| c.version == version && c.old == *old && c.new == *new;
        if let Some((_, changes)) = known.iter().find(is_it) {
            return changes.clone().unwrap_or_default();
        }
        let comparison = Comparison { version: version.to_owned(), old: old.clone(), new: new.clone() };
        known.push((comparison, None));
        Changes::default()
    }

    /// Those that are missing.
    pub fn missing(&self) -> Vec<Comparison> {
        let known = self.0.lock();
        known
            .iter()
            .filter(|(_, changes)| changes.is_none())
            .map(|(comparison, _)| comparison.clone())
            .collect()
    }

    /// Notes what a missing one shows.
    pub fn add(&self, comparison: &Comparison, changes: Changes) {
        if let Some((_, known)) = self.0.lock().iter_mut().find(|(known, _)| known == comparison) {
            *known = Some(changes);
        }
    }
}
