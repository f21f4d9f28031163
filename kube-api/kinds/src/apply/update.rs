//! Who owns what after a write that applied no configuration.

use serde_json::Value;

use super::owners::{Change, Elsewhere, Owners, Writer};
use super::scope::Scope;

/// The `managedFields` of an object that somebody creates, as text.
pub fn created(new: &Value, scope: &Scope, writer: &Writer<'_>) -> String {
    let mut owners = Owners::default();
    owners.put(writer, &scope.changes(&scope.blank(), new).set);
    owners.text()
}

/// The `managedFields` after somebody changed `old` to `new`: whoever changes a field has it, and nobody has what is gone.
///
/// An object without owners stays so until somebody applies a configuration to it: it comes from before there were any, or somebody
/// took them out.
pub fn updated(
    owners: &str,
    (old, new): (&Value, &Value),
    scope: &Scope,
    writer: &Writer<'_>,
    elsewhere: Elsewhere<'_>,
) -> String {
    if owners.is_empty() {
        return String::new();
    }
    let changes = scope.changes(old, new);
    if changes.is_empty() {
        return owners.to_owned();
    }
    let mut owners = Owners::read(owners);
    let change = Change { old, new, version: &writer.api_version, changes, elsewhere };
    owners.release(&change, None);
    if !change.changes.set.is_empty() {
        owners.give(writer, change.changes.set);
    }
    owners.cap();
    owners.text()
}
