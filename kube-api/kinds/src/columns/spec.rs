//! How a column is declared, and the columns and constructors that all kinds share.

use jiff::Timestamp;
use serde_json::Value;

use self::CellSource::{Age, Field};
use crate::json_path::JsonPath;

/// How a table cell's value is computed from an object.
#[derive(Clone)]
pub(crate) enum CellSource {
    /// The value at a JSON pointer, with a fallback if it is missing.
    Field(&'static str, MissingCellValue),
    /// The length of the array or map at a JSON pointer.
    Count(&'static str),
    /// The time since the timestamp at a JSON pointer.
    Age(&'static str),
    /// A value computed by a function of the object and the current time.
    Computed(fn(&Value, Timestamp) -> Value),
    /// The value at the JSONPath of a CRD's printer column, with the column's type.
    JsonPath(JsonPath, &'static str),
}

/// The fallback for a table cell whose field is missing.
#[derive(Clone, Copy)]
pub(crate) enum MissingCellValue {
    Text(&'static str),
    Zero,
    False,
}

/// A column's name, type, priority and cell source.
pub(crate) type ColumnSpec = (&'static str, &'static str, i32, CellSource);

pub(super) const NAME: ColumnSpec =
    ("Name", "string", 0, Field("/metadata/name", MissingCellValue::Text("")));
pub(super) const AGE: ColumnSpec = ("Age", "string", 0, Age("/metadata/creationTimestamp"));

pub(super) const CREATED: ColumnSpec = ("Created At", "date", 0, Field("/metadata/creationTimestamp", EMPTY));
pub(super) const EMPTY: MissingCellValue = MissingCellValue::Text("");
pub(super) const NONE: MissingCellValue = MissingCellValue::Text("<none>");
pub(super) const UNKNOWN: MissingCellValue = MissingCellValue::Text("<unknown>");
pub(super) const UNSET: MissingCellValue = MissingCellValue::Text("<unset>");

pub(super) const fn string(name: &'static str, cell: CellSource) -> ColumnSpec {
    (name, "string", 0, cell)
}

pub(super) const fn integer(name: &'static str, pointer: &'static str) -> ColumnSpec {
    (name, "integer", 0, Field(pointer, MissingCellValue::Zero))
}

pub(super) const fn wide(name: &'static str, cell: CellSource) -> ColumnSpec {
    (name, "string", 1, cell)
}
