//! Decides which mutating webhooks and policies run a second time.
//!
//! One whose `reinvocationPolicy` is `IfNeeded` runs again if the object is mutated after it has run. The chain makes
//! at most two passes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde_json::Value;

/// Tracks the reinvocation of mutating webhooks and policies during one write.
///
/// Plugins run one after the other. The lock is only there because they reach this through a shared reference.
#[derive(Debug, Default)]
pub(super) struct ReinvocationContext(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_reinvocation: bool,
    should_reinvoke: bool,
    /// The webhooks and policies that have run, and want reinvocation if the object is mutated later.
    previously_invoked: Vec<String>,
    /// The webhooks and policies that must be reinvoked.
    to_reinvoke: Vec<String>,
    /// The object as each admission plugin left it, by plugin name.
    last_output: BTreeMap<&'static str, Value>,
}

impl ReinvocationContext {
    /// Whether a webhook or policy has mutated the object, so that a second pass is needed.
    pub(super) fn should_reinvoke(&self) -> bool {
        self.0.lock().should_reinvoke
    }

    pub(super) fn start_second_pass(&self) {
        self.0.lock().is_reinvocation = true;
    }

    /// Whether the second pass has started.
    pub(super) fn is_reinvocation(&self) -> bool {
        self.0.lock().is_reinvocation
    }

    /// Returns the number of the pass, as the keys of audit annotations count it.
    pub(super) fn round(&self) -> u8 {
        u8::from(self.is_reinvocation())
    }

    /// Whether to invoke a webhook or policy. In the second pass, only those marked for reinvocation run.
    pub(super) fn should_invoke(&self, id: &str) -> bool {
        let state = self.0.lock();
        !state.is_reinvocation || state.to_reinvoke.iter().any(|marked| marked == id)
    }

    /// Records that a webhook or policy has run, and wants reinvocation if the object is mutated later.
    pub(super) fn add_reinvocable(&self, id: String) {
        self.0.lock().previously_invoked.push(id);
    }

    /// Records a mutation of the object, which marks all previously invoked webhooks and policies for reinvocation.
    pub(super) fn record_mutation(&self) {
        let mut state = self.0.lock();
        state.should_reinvoke = true;
        state.mark_previously_invoked();
    }

    /// Called before an admission plugin runs. In the second pass, marks the previously invoked webhooks and policies
    /// for reinvocation if other plugins have changed the object since this one last ran.
    pub(super) fn begin(&self, plugin: &'static str, object: &Value) {
        let mut state = self.0.lock();
        if state.is_reinvocation && state.last_output.get(plugin).is_some_and(|last| last != object) {
            state.mark_previously_invoked();
        }
    }

    /// Called after a plugin has run. Saves the object for comparison, if any webhook or policy wants reinvocation.
    pub(super) fn end(&self, plugin: &'static str, object: &Value) {
        let mut state = self.0.lock();
        if !state.previously_invoked.is_empty() {
            state.last_output.insert(plugin, object.clone());
        }
    }
}

impl State {
    fn mark_previously_invoked(&mut self) {
        self.to_reinvoke.append(&mut self.previously_invoked);
    }
}
