//! The invariants of a scenario file that count objects.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use super::error::InvalidScenario;
use super::pattern::{matches_fields, qualified_kind};
use super::step::manifests;
use crate::Failure;
use crate::testing::explore::State;
use crate::testing::explore::state::uid;
use crate::testing::readiness::is_ready;

/// An entry of `always`, as the file spells it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct CountEntry {
    count: Value,
    ready: Option<bool>,
    at_least: Option<usize>,
    at_most: Option<usize>,
    r#while: Option<Value>,
    from_step: Option<usize>,
    until_step: Option<usize>,
}

#[derive(Debug)]
pub(super) struct CountInvariant {
    pub(super) name: String,
    counted: Vec<Value>,
    conditions: Vec<Value>,
    entry: CountEntry,
}

/// The result of an invariant for one state.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    NotInForce,
    Holds,
    Broken(String),
}

/// Whether an invariant has been in force in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Waiting,
    Started,
}

impl CountEntry {
    pub(super) fn load(&self, name: &str, dir: &Path, steps: usize) -> Result<CountInvariant, Failure> {
        self.validate(steps)?;

        let counted = manifests(dir, &self.count)?;
        let conditions = match &self.r#while {
            Some(source) => manifests(dir, source)?,
            None => Vec::new(),
        };
        Ok(CountInvariant { name: name.to_owned(), counted, conditions, entry: self.clone() })
    }

    /// Rejects an invariant that can never fail, never hold, or never apply in a scenario of `steps` steps.
    fn validate(&self, steps: usize) -> Result<(), InvalidScenario> {
        match (self.at_least, self.at_most) {
            (None | Some(0), None) => return Err(InvalidScenario::MissingBounds),
            (Some(least), Some(most)) if least > most => return Err(InvalidScenario::InvertedBounds),
            _ => {}
        }

        for number in [self.from_step, self.until_step].into_iter().flatten() {
            if !(1..=steps).contains(&number) {
                return Err(InvalidScenario::UnknownStep { number, steps });
            }
        }
        if self.until_step.is_some_and(|until| until <= self.from_step.unwrap_or(0)) {
            return Err(InvalidScenario::EmptyStepRange);
        }
        Ok(())
    }
}

impl CountInvariant {
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Value> {
        self.counted.iter().chain(&self.conditions)
    }

    /// Judges a state during `step`, which is 0 before the first.
    pub(super) fn check(&self, state: &State, step: usize, phase: Phase) -> Verdict {
        let entry = &self.entry;
        let steps = entry.from_step.unwrap_or(0)..entry.until_step.unwrap_or(usize::MAX);
        if !steps.contains(&step) || !self.conditions_are_met(state) {
            return Verdict::NotInForce;
        }

        let objects = self.objects(state);
        if let Some(most) = entry.at_most
            && objects.len() > most
        {
            return Verdict::Broken(format!("expected at most {most}, found {}", list(&objects)));
        }

        // An object that is being deleted counts towards the maximum, but not towards the minimum.
        let live: Vec<_> = objects.into_iter().filter(|object| is_live(object)).collect();
        let least = entry.at_least.unwrap_or(0);
        if live.len() >= least {
            return Verdict::Holds;
        }

        // No workload has its minimum from the start. Unless the entry says when it begins, the invariant applies
        // from the first time that it holds.
        let has_started = phase == Phase::Started || entry.from_step.is_some() || entry.r#while.is_some();
        if !has_started {
            return Verdict::NotInForce;
        }
        Verdict::Broken(format!("expected at least {least}, found {}", list(&live)))
    }

    fn conditions_are_met(&self, state: &State) -> bool {
        self.conditions.iter().all(|condition| matching(state, condition).any(is_live))
    }

    /// Returns the counted objects. One that matches several patterns counts once.
    fn objects<'a>(&'a self, state: &'a State) -> Vec<&'a Value> {
        let mut seen = BTreeSet::new();
        let mut objects = Vec::new();
        for object in self.counted.iter().flat_map(|pattern| matching(state, pattern)) {
            if self.entry.ready.is_some_and(|ready| is_ready(object) != ready) {
                continue;
            }

            let is_new = seen.insert(uid(object));
            if is_new {
                objects.push(object);
            }
        }
        objects
    }
}

/// Returns the objects that match a pattern.
pub(super) fn matching<'a>(state: &'a State, pattern: &'a Value) -> impl Iterator<Item = &'a Value> {
    state.objects(&qualified_kind(pattern)).into_iter().filter(|object| matches_fields(pattern, object))
}

fn is_live(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_null()
}

fn list(objects: &[&Value]) -> String {
    const MAX_NAMES: usize = 10;

    let names = objects.iter().filter_map(|object| object["metadata"]["name"].as_str());
    match objects.len() {
        0 => "none".to_owned(),
        count => format!("{count}: {}", names.take(MAX_NAMES).collect::<Vec<_>>().join(", ")),
    }
}

#[cfg(test)]
mod tests;
