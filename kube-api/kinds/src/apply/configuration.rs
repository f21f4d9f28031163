//! Applying a configuration: its manager owns what it says and gives up what it says no more.

use kube_api_schema::error::FieldConflict;
use serde_json::Value;

use super::element;
use super::fields::Fields;
use super::merge::{merge, remove};
use super::owned::{owned, with_objects};
use super::owners::{Change, Elsewhere, Entry, Operation, Owners, Writer};
use super::scope::Scope;
use super::shape::Shape;
use super::{last_applied, typed};

/// Who owned everything before somebody applied a configuration for the first time.
const BEFORE: &str = "before-first-apply";
/// How many conflicts are named.
const MAX_CONFLICTS: usize = 1000;

/// What an applied configuration made of an object.
#[derive(Debug)]
pub struct Applied {
    pub object: Value,
    /// The text of its `managedFields`.
    pub owners: String,
}

/// Why a configuration cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// It is not of the type of its kind.
    Untyped(String),
    /// It would change what others own.
    Conflicts(Vec<FieldConflict>),
}

/// Applies `config`; `live` is what there is and its `managedFields`, if anything is.
pub fn apply(
    live: Option<(&Value, &str)>,
    config: &Value,
    scope: &Scope,
    writer: &Writer<'_>,
    elsewhere: Elsewhere<'_>,
    force: bool,
) -> Result<Applied, Refusal> {
    if let Some(complaint) = typed::complaint(config, scope.definition()) {
        return Err(Refusal::Untyped(complaint));
    }
    let blank = scope.blank();
    let mut owners = live.map_or_else(Owners::default, |(object, text)| known(object, text, scope, writer));
    let object = live.map_or(&blank, |(object, _)| object);
    let before = owners.of(writer).cloned();
    let (last, fields) = (before.as_ref().map(Entry::fields), scope.owned(config));
    owners.put(writer, &fields);
    let mut merged = object.clone();
    merge(&mut merged, config, scope.shape());
    if let Some(last) = &last {
        merged = prune(merged, last, &owners, scope.shape());
    }
    let changes = scope.changes(object, &merged);
    let change = Change { old: object, new: &merged, version: &writer.api_version, changes, elsewhere };
    if !force {
        let conflicts = conflicts(&owners, &change, writer);
        let conflicts = last_applied::remaining(conflicts, writer.manager, object, scope);
        if !conflicts.is_empty() {
            return Err(Refusal::Conflicts(named(&conflicts)));
        }
    }
    owners.release(&change, Some(writer));
    if let (Some(before), true) = (before, change.changes.is_empty() && last.as_ref() == Some(&fields)) {
        owners.restore(writer, before);
    }
    last_applied::renew(&mut merged, writer.manager, config);
    Ok(Applied { object: merged, owners: owners.text() })
}

/// The owners of an object. If it has none, all there is belongs to whoever wrote it before.
fn known(object: &Value, text: &str, scope: &Scope, writer: &Writer<'_>) -> Owners {
    let mut owners = Owners::read(text);
    if owners.is_empty() {
        let before =
            Writer { manager: BEFORE, operation: Operation::Update, subresource: "", ..writer.clone() };
        owners.put(&before, &scope.changes(&scope.blank(), object).set);
    }
    owners
}

/// Takes out what the manager applied last and applies no more, unless somebody else has it, too.
fn prune(merged: Value, last: &Fields, owners: &Owners, shape: Shape<'_>) -> Value {
    let last = with_objects(last, shape);
    let mut managed = with_objects(&owners.all(), shape);
    // Nobody is recorded as owning the name, but it keeps the metadata from going with the last label.
    managed.unite(Fields::of([(element::field("metadata"), Fields::member())].into_iter().collect()));
    let minus = |mut fields: Fields, others: &Fields| {
        fields.subtract(others);
        fields
    };
    if minus(last.clone(), &managed).is_empty() {
        return merged;
    }
    let without = |fields: &Fields| remove(merged.clone(), fields, shape).unwrap_or_default();
    let all = |value: &Value| with_objects(&owned(value, shape), shape);
    let everything = all(&merged);
    // First all that goes with what was applied, such as defaults in an item of a list, less what has an owner.
    let mut kept = all(&without(&last));
    kept.unite(managed);
    let rest = without(&minus(everything.clone(), &kept));
    // Of that only what was applied: what nobody ever owned goes with it or not at all.
    let mut gone = minus(everything, &all(&rest));
    gone.intersect(&last);
    without(&gone)
}

/// Fields of somebody that a configuration would change.
#[derive(Debug)]
pub(super) struct Conflict {
    owner: String,
    pub(super) fields: Fields,
}

fn conflicts(owners: &Owners, change: &Change<'_>, writer: &Writer<'_>) -> Vec<Conflict> {
    let conflict = |entry: &Entry| {
        let mut fields = entry.fields();
        fields.intersect(&change.in_version(&entry.api_version)?.set);
        (!fields.is_empty()).then(|| Conflict { owner: entry.shown(), fields })
    };
    owners.0.iter().filter(|entry| !entry.is_of(writer)).filter_map(conflict).collect()
}

fn named(conflicts: &[Conflict]) -> Vec<FieldConflict> {
    let mut named: Vec<FieldConflict> = Vec::new();
    for Conflict { owner, fields } in conflicts {
        let fields = fields.paths(MAX_CONFLICTS.saturating_sub(named.len()));
        named.extend(fields.into_iter().map(|field| FieldConflict::new(owner.clone(), field)));
    }
    named.sort_by(|a, b| a.owner.cmp(&b.owner));
    named
}
