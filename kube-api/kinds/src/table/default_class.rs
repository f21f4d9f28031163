//! Marks only the effective default in a list of StorageClasses.

use std::cmp::Reverse;

use kube_api_schema::object::text;
use serde_json::Value;

use crate::columns::storage_class::{MARK, is_default};
use crate::kinds::Kind;

/// The name of the class that new claims get: the newest default, and of equally new ones the first by name.
#[derive(Debug)]
pub struct EffectiveDefaultClass(String);

impl EffectiveDefaultClass {
    /// Finds the effective default in a list. Returns `None`, without reading the list, if the kind's table
    /// marks no effective default.
    pub fn among(kind: &Kind, objects: impl Iterator<Item = Value>) -> Option<Self> {
        if !kind.printer.marks_effective_default {
            return None;
        }

        let sort_keys = objects.filter(is_default).map(|class| {
            let created = text(&class, "/metadata/creationTimestamp").to_owned();
            let name = text(&class, "/metadata/name").to_owned();
            (Reverse(created), name)
        });
        let (_, name) = sort_keys.min()?;
        Some(Self(name))
    }

    /// Removes the mark from the table row of any other class.
    pub fn unmark_other(&self, row: &mut Value) {
        if let Some(Value::String(cell)) = row.pointer_mut("/cells/0")
            && cell.strip_suffix(MARK).is_some_and(|name| name != self.0)
        {
            cell.truncate(cell.len() - MARK.len());
        }
    }
}
