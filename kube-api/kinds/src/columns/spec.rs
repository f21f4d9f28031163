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

/// The declaration of a built-in column.
pub(crate) struct ColumnSpec {
    pub(super) name: &'static str,
    /// The OpenAPI type, which need not be that of the cells.
    pub(super) ty: &'static str,
    /// 0 if the column is always shown, 1 if only with `-o wide`.
    pub(super) priority: i32,
    /// Whether the column has the OpenAPI format `name`, which tells clients that it identifies the row.
    pub(super) has_name_format: bool,
    pub(super) cell: CellSource,
}

pub(super) const NAME: ColumnSpec = identifier("Name", Field("/metadata/name", EMPTY));
pub(super) const AGE: ColumnSpec = string("Age", Age("/metadata/creationTimestamp"));
pub(super) const CREATED: ColumnSpec =
    typed("Created At", "date", Field("/metadata/creationTimestamp", EMPTY));

pub(super) const EMPTY: MissingCellValue = MissingCellValue::Text("");
pub(super) const NONE: MissingCellValue = MissingCellValue::Text("<none>");
pub(super) const UNKNOWN: MissingCellValue = MissingCellValue::Text("<unknown>");
pub(super) const UNSET: MissingCellValue = MissingCellValue::Text("<unset>");

pub(super) const fn typed(name: &'static str, ty: &'static str, cell: CellSource) -> ColumnSpec {
    ColumnSpec { name, ty, priority: 0, has_name_format: false, cell }
}

/// Declares a string column with the format `name`.
pub(super) const fn identifier(name: &'static str, cell: CellSource) -> ColumnSpec {
    ColumnSpec { name, ty: "string", priority: 0, has_name_format: true, cell }
}

pub(super) const fn string(name: &'static str, cell: CellSource) -> ColumnSpec {
    typed(name, "string", cell)
}

/// Declares a column for an integer field, which is 0 if it is missing.
pub(super) const fn integer(name: &'static str, pointer: &'static str) -> ColumnSpec {
    typed(name, "integer", Field(pointer, MissingCellValue::Zero))
}

/// Declares a column for a boolean field, which is false if it is missing.
pub(super) const fn boolean(name: &'static str, pointer: &'static str) -> ColumnSpec {
    typed(name, "boolean", Field(pointer, MissingCellValue::False))
}

/// Declares a column for the length of a list or map.
pub(super) const fn count(name: &'static str, pointer: &'static str) -> ColumnSpec {
    typed(name, "integer", CellSource::Count(pointer))
}

/// Declares a string column that is shown only with `-o wide`.
pub(super) const fn wide(name: &'static str, cell: CellSource) -> ColumnSpec {
    ColumnSpec { name, ty: "string", priority: 1, has_name_format: false, cell }
}
