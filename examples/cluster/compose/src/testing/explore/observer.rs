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
                transaction.iter().for_each(|event| self.apply(event));
                self.check_invariants()?;
                self.check_test_case(transaction[0].kv.mod_revision);
            }
        }
        Err(Error::for_component("store")("the watch ended"))
    }

    fn apply(&self, event: &Event) {
        let Some(key) = ObjectKey::from_store_key(&event.kv.key) else { return };
        let json = (event.kind == EventKind::Put).then(|| event.kv.value.clone());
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
        let objects = match (old, state.value(key)) {
            _ if rules.ignores_resource(&key.resource) => return None,
            (Some(object), _) | (_, Some(object)) if state.is_scheduled(object) => return None,
            (None, _) => return Some("created".to_owned()),
            (_, None) => return Some("deleted".to_owned()),
            (Some(old), Some(new)) => [old, new],
        };
        let [old, new] = objects.map(|object| {
            let mut fields = Fields::default();
            fields.add(&key.resource, object, &state.generated, rules);
            fields
        });
        let is_hidden_rollout =
            || is_rollout(objects[0], objects[1]) && !rules.ignores_field(&key.resource, "spec.template");
        summarize_update(&old, &new)
            .or_else(|| is_hidden_rollout().then(|| "spec.template: another order or time".to_owned()))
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
            let failed = |error| Error::Invalid(format!("cannot evaluate the invariant {name:?}: {error}"));
            let state = self.state.borrow();
            let mut verdict = holds(&state);
            while state.aliases.resolve(&self.api.kinds()) {
                verdict = holds(&state);
            }

            if !verdict.map_err(failed)? {
                self.recorder.fail(Symptom::BrokenInvariant, name);
            }
        }
        Ok(())
    }
}

fn summarize_update(old: &Fields, new: &Fields) -> Option<String> {
    let mut paths = Vec::from_iter(old.differing_paths(new));
    if paths.contains(&"metadata.deletionTimestamp") {
        return Some("terminating".to_owned());
    }
    // Times, addresses and the details of conditions say least about a change.
    let is_detail = |path: &str| path.contains("conditions[") && !path.ends_with("].status");
    let is_placeholder = |path: &str| ["<time>", "<ip>"].contains(&new.display(path).trim_matches('"'));
    paths.sort_by_key(|path| {
        (is_detail(path) || is_placeholder(path), path.contains("conditions["), !path.contains("[Ready]"))
    });
    let shown = paths.iter().take(MAX_SUMMARY_FIELDS).map(|path| format!("{path}={}", new.display(path)));
    let hidden = paths.len().saturating_sub(MAX_SUMMARY_FIELDS);
    let parts = Vec::from_iter(shown.chain((hidden > 0).then(|| format!("and {hidden} more"))));
    (!parts.is_empty()).then(|| parts.join(" "))
}
