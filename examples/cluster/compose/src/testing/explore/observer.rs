//! Follows the store, to record every change and check the invariants after each revision.

use std::cell::RefCell;

use futures::StreamExt;
use kube_api::ApiServer;
use kube_store::{Event, EventKind, Revision, Store, StoreExt, WatchRequest, WatchStream};
use serde_json::Value;

use super::disruptions::is_rollout;
use super::fields::Fields;
use super::recorder::Recorder;
use super::state::ObjectKey;
use super::test_case::TestCase;
use super::trace::{Change, Entry};
use super::{Explorer, State, Symptom};
use crate::{Error, Result};

const PREFIX: &str = "/registry/";
/// The maximum number of fields in the summary of a change.
const MAX_SUMMARY_FIELDS: usize = 2;

pub(super) struct Observer<'a> {
    pub(super) explorer: &'a Explorer,
    pub(super) test_case: &'a dyn TestCase,
    pub(super) api: &'a ApiServer,
    pub(super) recorder: &'a Recorder,
    pub(super) state: &'a RefCell<State>,
}

/// Returns the current state, and the stream of all later changes.
pub(super) async fn list_and_watch(store: &dyn Store) -> Result<(State, WatchStream)> {
    let mut state = State::default();
    let list = store.list(PREFIX).await.map_err(Error::for_component("store"))?;
    for kv in list.kvs {
        if let Some(key) = ObjectKey::from_store_key(&kv.key) {
            state.load(key, kv.value);
        }
    }
    let changes = store.watch(WatchRequest::prefix(PREFIX).from_revision(list.revision + 1)).await;
    Ok((state, changes.map_err(Error::for_component("store"))?))
}

impl Observer<'_> {
    /// Runs until the watch or an invariant returns an error.
    pub(super) async fn follow<T>(&self, mut changes: WatchStream) -> Result<T> {
        while let Some(response) = changes.next().await {
            let events = response.map_err(Error::for_component("store"))?.events;
            for transaction in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
                // No client can see a part of a transaction, so the invariants are checked only after all of it.
                for event in transaction {
                    self.apply(event);
                }
                self.check_invariants()?;
                self.check_test_case(transaction[0].kv.mod_revision);
            }
        }
        Err(Error::for_component("store")("the watch ended"))
    }

    fn apply(&self, event: &Event) {
        let Some(key) = ObjectKey::from_store_key(&event.kv.key) else { return };
        let json = match event.kind {
            EventKind::Put => Some(event.kv.value.clone()),
            EventKind::Delete => None,
        };

        let old = self.state.borrow_mut().apply(&key, json);
        if let Some(summary) = self.summarize(&key, old.as_ref().map(|old| old.value())) {
            self.recorder.record(Entry::Change(Change {
                object: key,
                summary,
                revision: event.kv.mod_revision,
            }));
        }
    }

    /// Describes the change from `old` to the current object. Returns `None` if no compared field changed.
    fn summarize(&self, key: &ObjectKey, old: Option<&Value>) -> Option<String> {
        let state = self.state.borrow();
        let rules = &self.explorer.ignored;
        if rules.ignores_resource(&key.resource) {
            return None;
        }

        let new = state.value(key);
        if old.is_some_and(|old| state.is_scheduled(old)) || new.is_some_and(|new| state.is_scheduled(new)) {
            return None;
        }

        let Some(old) = old else { return Some("created".to_owned()) };
        let Some(new) = new else { return Some("deleted".to_owned()) };

        let old_fields = Fields::of(&key.resource, old, &state.generated, rules);
        let new_fields = Fields::of(&key.resource, new, &state.generated, rules);
        if let Some(summary) = summarize_update(&old_fields, &new_fields) {
            return Some(summary);
        }

        // The compared fields hide timestamps and the order of lists, but a change of either restarts the pods.
        if is_rollout(old, new) && !rules.ignores_field(&key.resource, "spec.template") {
            return Some("spec.template: another order or time".to_owned());
        }
        None
    }

    fn check_test_case(&self, revision: Revision) {
        let state = self.state.borrow();
        let mut broken = self.test_case.broken_invariant(&state, revision);
        while state.aliases.resolve(&self.api.kinds()) {
            broken = self.test_case.broken_invariant(&state, revision);
        }

        if let Some(text) = broken {
            self.recorder.fail(Symptom::BrokenInvariant, &text);
        }
    }

    fn check_invariants(&self) -> Result<()> {
        for (name, holds) in &self.explorer.invariants {
            let state = self.state.borrow();
            let mut verdict = holds(&state);
            // A resource name is resolved only after its first use, which may have missed objects.
            while state.aliases.resolve(&self.api.kinds()) {
                verdict = holds(&state);
            }

            match verdict {
                Ok(true) => {}
                Ok(false) => self.recorder.fail(Symptom::BrokenInvariant, name),
                Err(error) => {
                    return Err(Error::Invalid(format!("cannot evaluate the invariant {name:?}: {error}")));
                }
            }
        }
        Ok(())
    }
}

/// Lists the most informative fields that an update changed. Returns `None` if it changed none.
fn summarize_update(old: &Fields, new: &Fields) -> Option<String> {
    let mut paths: Vec<_> = old.differing_paths(new).into_iter().collect();
    if paths.is_empty() {
        return None;
    }
    if paths.contains(&"metadata.deletionTimestamp") {
        return Some("terminating".to_owned());
    }

    paths.sort_by_key(|path| FieldRank::new(path, new));
    let shown = paths.iter().take(MAX_SUMMARY_FIELDS);
    let mut parts: Vec<_> = shown.map(|path| format!("{path}={}", new.display(path))).collect();
    if paths.len() > MAX_SUMMARY_FIELDS {
        parts.push(format!("and {} more", paths.len() - MAX_SUMMARY_FIELDS));
    }
    Some(parts.join(" "))
}

/// The position of a changed field in a summary. Each flag moves it back, the first one furthest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FieldRank {
    /// Times, addresses and the details of conditions say least about a change.
    is_minor: bool,
    is_condition: bool,
    is_other_than_ready: bool,
}

impl FieldRank {
    fn new(path: &str, fields: &Fields) -> Self {
        let is_condition = path.contains("conditions[");
        let is_detail = is_condition && !path.ends_with("].status");
        let is_minor = is_detail || matches!(fields.display(path).trim_matches('"'), "<time>" | "<ip>");
        Self { is_minor, is_condition, is_other_than_ready: !path.contains("[Ready]") }
    }
}
