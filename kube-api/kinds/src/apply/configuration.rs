//! Applies a configuration: its field manager takes ownership of the fields it specifies, and releases those
//! it no longer specifies.

use kube_api_schema::error::FieldConflict;
use serde_json::Value;

use super::cross_version::ApiVersions;
use super::field_set::FieldSet;
use super::managers::{FieldManager, FieldManagers, ManagedFieldsOperation, ObjectChange};
use super::merge::merge;
use super::prune::prune;
use super::scope::ManagedFieldsScope;
use super::{last_applied, type_check};

/// The field manager that gets all existing fields when an object without `managedFields` is first applied to.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The maximum number of conflicts reported.
const MAX_CONFLICTS: usize = 1000;

/// The result of a server-side apply.
#[derive(Debug)]
pub struct ApplyOutcome {
    pub object: Value,
    /// The object's new `managedFields`, as JSON text.
    pub managed_fields: String,
}

/// The reason why a server-side apply fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The configuration does not match the schema of its kind, with the type check's message for the client.
    #[error("the configuration does not match the schema: {0}")]
    SchemaMismatch(String),
    /// The configuration would change fields that other managers own.
    #[error("the configuration conflicts with other field managers")]
    Conflicts(Vec<FieldConflict>),
}

/// Applies `config` with server-side apply. `live` is the existing object with its `managedFields`, if any.
pub fn apply(
    live: Option<(&Value, &str)>,
    config: &Value,
    versions: &ApiVersions<'_>,
    manager: &FieldManager<'_>,
    force: bool,
) -> Result<ApplyOutcome, ApplyError> {
    let scope = &versions.scope;
    if let Some(message) = type_check::type_errors(config, scope.definition()) {
        return Err(ApplyError::SchemaMismatch(message));
    }

    let empty = scope.empty_object();
    let (object, mut managers) = match live {
        Some((object, text)) => (object, parse_or_seed_managers(object, text, scope, manager)),
        None => (&empty, FieldManagers::default()),
    };
    managers.follow_schema_changes(versions);

    // The manager's previous entry tells which fields it has stopped applying.
    let previous = managers.entry_for(manager).cloned();
    managers.set_owned(manager, &scope.applied_fields(config));

    let mut merged = object.clone();
    merge(&mut merged, config, scope.shape());
    if let Some(previous) = &previous {
        merged = prune(merged, &manager.api_version, previous, &managers, versions);
    }

    let changes = scope.changes(object, &merged);
    let change = ObjectChange { old: object, new: &merged, version: &manager.api_version, changes, versions };
    if !force {
        let conflicts = find_conflicts(&managers, &change, manager);
        let conflicts = last_applied::drop_client_side_conflicts(conflicts, manager.name, object, scope);
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(to_field_conflicts(&conflicts)));
        }
    }

    managers.release_changed(&change, Some(manager));
    // An apply that changes nothing keeps its timestamp, which would otherwise be a change of its own.
    if merged == *object {
        managers.set_time(manager, previous.and_then(|previous| previous.time));
    }
    last_applied::update_annotation(&mut merged, manager.name, config);
    Ok(ApplyOutcome { object: merged, managed_fields: managers.into_json() })
}

/// Parses an object's `managedFields`. If it has none, all its fields are assigned to `before-first-apply`.
fn parse_or_seed_managers(
    object: &Value,
    text: &str,
    scope: &ManagedFieldsScope,
    manager: &FieldManager<'_>,
) -> FieldManagers {
    let mut managers = FieldManagers::parse(text);
    if managers.is_empty() {
        let before = FieldManager {
            name: BEFORE_FIRST_APPLY,
            operation: ManagedFieldsOperation::Update,
            ..manager.clone()
        };
        managers.set_owned(&before, &scope.changes(&scope.empty_object(), object).added_or_modified);
    }
    managers
}

/// The fields of another manager that an applied configuration would change.
#[derive(Debug)]
pub(super) struct ManagerConflict {
    manager: String,
    pub(super) fields: FieldSet,
}

fn find_conflicts(
    managers: &FieldManagers,
    change: &ObjectChange<'_>,
    manager: &FieldManager<'_>,
) -> Vec<ManagerConflict> {
    let mut conflicts = Vec::new();
    for entry in managers.0.iter().filter(|entry| !entry.belongs_to(manager)) {
        // An entry cannot conflict if its API version is gone.
        let Some(changes) = change.in_version(&entry.api_version) else { continue };

        let mut fields = entry.fields();
        fields.intersect(&changes.added_or_modified);
        if !fields.is_empty() {
            conflicts.push(ManagerConflict { manager: entry.describe_manager(), fields });
        }
    }
    conflicts
}

fn to_field_conflicts(conflicts: &[ManagerConflict]) -> Vec<FieldConflict> {
    let mut field_conflicts: Vec<FieldConflict> = Vec::new();
    for ManagerConflict { manager: owner, fields } in conflicts {
        let fields = fields.paths(MAX_CONFLICTS.saturating_sub(field_conflicts.len()));
        field_conflicts.extend(fields.into_iter().map(|field| FieldConflict::new(owner.clone(), field)));
    }
    field_conflicts.sort_by(|a, b| a.owner.cmp(&b.owner));
    field_conflicts
}
