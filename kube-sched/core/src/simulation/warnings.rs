//! The parts of the input that a simulation cannot model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAX_EXAMPLES: usize = 3;

/// A few of the affected objects for each cause.
#[derive(Debug, Clone, Default)]
pub(super) struct Warnings(Arc<BTreeMap<&'static str, BTreeSet<String>>>);

impl Warnings {
    pub(super) fn add(&mut self, cause: &'static str, object: &str) {
        // One more than is shown is kept, which tells that there are more.
        if self.0.get(cause).is_none_or(|objects| objects.len() <= MAX_EXAMPLES) {
            Arc::make_mut(&mut self.0).entry(cause).or_default().insert(object.to_owned());
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (cause, objects) in other.0.iter() {
            for object in objects {
                self.add(cause, object);
            }
        }
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (cause, objects) in self.0.iter() {
            let examples: Vec<_> = objects.iter().take(MAX_EXAMPLES).map(String::as_str).collect();
            let more = if objects.len() > MAX_EXAMPLES { " and more" } else { "" };
            lines.push(format!("{cause}: {}{more}", examples.join(", ")));
        }
        lines
    }
}
