//! Marks only the effective default in a list of StorageClasses.

use std::cmp::Reverse;

use serde_json::Value;

use crate::columns::cell_format::text;
use crate::columns::storage_class::{MARK, is_default};
use crate::kinds::Kind;

/// The name of the class that new claims get: the newest default, and of equally new ones the first by name.
#[derive(Debug)]
pub struct EffectiveDefaultClass(String);

impl EffectiveDefaultClass {
    /// Finds it in a list. Returns `None` at once if the kind's table marks no effective default.
    pub fn among(kind: &Kind, objects: impl Iterator<Item = Value>) -> Option<Self> {
        let defaults = kind.printer.marks_effective_default.then_some(objects)?.filter(is_default);
        let order = |class: Value| {
            let [created, name] =
                ["/metadata/creationTimestamp", "/metadata/name"].map(|at| text(&class, at).to_owned());
            (Reverse(created), name)
        };
        defaults.map(order).min().map(|(_, name)| Self(name))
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
