//! Defines a kind's table columns and how each cell is computed from an object.

use std::borrow::Cow;
use std::fmt;

use jiff::Timestamp;
use kube_api_schema::Level;
use kube_api_schema::schema::SchemaRef;
use kube_api_values::json::escape_html;
use serde_json::Value;

use super::spec::{AGE, CellSource, ColumnSpec, MissingCellValue, NAME, integer};
use super::{cells, pod, since, versioned};
use crate::json_path::JsonPath;

/// A column definition of a `Table`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// The column name, such as `Ready`. kubectl prints it in upper case.
    pub name: Cow<'static, str>,
    /// The OpenAPI type: `string`, `integer`, `number`, `boolean` or `date`.
    pub ty: &'static str,
    /// `name` for the column that names the object, otherwise empty.
    pub format: &'static str,
    /// A human-readable description of the column.
    pub description: Cow<'static, str>,
    /// 0 if the column is always shown, 1 if only with `-o wide`.
    pub priority: i32,
}

impl Column {
    fn from_spec(spec: &ColumnSpec) -> Self {
        Self {
            name: Cow::Borrowed(spec.name),
            ty: spec.ty,
            format: if spec.has_name_format { "name" } else { "" },
            description: column_description(spec.name).into(),
            priority: spec.priority,
        }
    }
}

impl CellSource {
    fn evaluate(&self, object: &Value, now: Timestamp) -> Value {
        match self {
            Self::Field(pointer, missing) => match (object.pointer(pointer), *missing) {
                (Some(value), _) if !value.is_null() && value != "" => value.clone(),
                (_, MissingCellValue::Text(text)) => text.into(),
                (_, MissingCellValue::Zero) => 0.into(),
                (_, MissingCellValue::False) => false.into(),
            },
            Self::Count(pointer) => match object.pointer(pointer) {
                Some(Value::Array(items)) => items.len().into(),
                Some(Value::Object(map)) => map.len().into(),
                _ => 0.into(),
            },
            Self::Age(pointer) => since(object.pointer(pointer), now).into(),
            Self::Computed(compute) => compute(object, now),
            Self::JsonPath(path, ty) => {
                path.find(object).first().map_or(Value::Null, |value| typed_cell(value, ty, now))
            }
        }
    }
}

/// Renders objects of one kind as table rows.
#[derive(Clone)]
pub struct Printer {
    columns: Vec<Column>,
    cells: Vec<CellSource>,
    /// Whether objects are converted to the storage version before their cells are computed.
    pub(crate) uses_storage_version: bool,
    /// Whether a list marks only one of several default classes.
    pub(crate) marks_effective_default: bool,
    /// Computes the `conditions` of an object's table row.
    pub(crate) conditions: fn(&Value) -> Option<Value>,
}

impl fmt::Debug for Printer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Printer").field("columns", &self.columns).finish_non_exhaustive()
    }
}

impl Default for Printer {
    /// Returns the printer for kinds without their own columns: name and age.
    fn default() -> Self {
        Self::from_specs(&[NAME, AGE])
    }
}

impl Printer {
    /// Returns the printer of a built-in kind.
    pub fn builtin(group: &str, kind: &str) -> Self {
        Self::at(Level::default(), group, kind)
    }

    pub(crate) fn at(level: Level, group: &str, kind: &str) -> Self {
        let specs = versioned::columns_for(level, kind).or_else(|| cells::columns_for(group, kind));
        let mut printer = match specs {
            Some(specs) => Self::from_specs(&specs),
            None => Self::default(),
        };

        printer.uses_storage_version = true;
        match (group, kind) {
            ("", "Pod") => printer.conditions = pod::row_conditions,
            ("storage.k8s.io", "StorageClass") => printer.marks_effective_default = level >= Level::V1_37,
            _ => {}
        }
        printer
    }

    /// Returns the printer for the `scale` subresource of the kind with this schema.
    pub(crate) fn for_scale_of(schema: &SchemaRef) -> Self {
        let desired = integer("Desired", "/spec/replicas");
        let available = integer("Available", "/status/replicas");

        // Upstream defines the columns twice, for built-in kinds and for custom resources, with these differences.
        let mut name = NAME;
        let mut age = AGE;
        if schema.is_builtin() {
            name.has_name_format = false;
        } else {
            age.ty = "date";
        }
        Self::from_specs(&[name, desired, available, age])
    }

    fn from_specs(specs: &[ColumnSpec]) -> Self {
        Self {
            columns: specs.iter().map(Column::from_spec).collect(),
            cells: specs.iter().map(|spec| spec.cell.clone()).collect(),
            uses_storage_version: false,
            marks_effective_default: false,
            conditions: |_| None,
        }
    }

    /// Builds the printer for a CRD: the name column, followed by its `additionalPrinterColumns`.
    pub fn from_crd_columns(columns: impl IntoIterator<Item = (Column, JsonPath)>) -> Self {
        let mut printer = Self::from_specs(&[NAME]);
        for (column, path) in columns {
            printer.cells.push(CellSource::JsonPath(path, column.ty));
            printer.columns.push(column);
        }
        printer
    }

    /// Returns the column definitions.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the cells of one object, one per column. Ages are relative to `now`.
    pub fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        self.cells.iter().map(|cell| cell.evaluate(object, now)).collect()
    }
}

/// Converts a value to a cell of the column type `ty`, or to null if the types do not match.
fn typed_cell(value: &Value, ty: &str, now: Timestamp) -> Value {
    match (ty, value) {
        ("string", Value::String(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("string", Value::Null) => "<no value>".into(),
        ("string", Value::Number(number)) => {
            number.as_f64().and_then(small_number).unwrap_or_else(|| number.to_string()).into()
        }
        ("string", value) => String::from_utf8_lossy(&escape_html(value.to_string().as_bytes())).into(),
        ("integer", value) => value.as_i64().or(value.as_f64().map(|n| n as i64)).into(),
        ("number", value) => value.as_f64().into(),
        ("date", Value::String(text)) if text.is_empty() || text == "null" => "<unknown>".into(),
        ("date", Value::String(text)) if text.parse::<Timestamp>().is_err() => "<invalid>".into(),
        ("date", Value::String(_)) => since(Some(value), now).into(),
        _ => Value::Null,
    }
}

/// Formats a number below 0.0001 as Go does, with two digits of exponent.
fn small_number(number: f64) -> Option<String> {
    if number.abs() >= 1e-4 {
        return None;
    }

    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once("e-")?;
    Some(format!("{digits}e-{exponent:0>2}"))
}

fn column_description(column: &str) -> &'static str {
    match column {
        "Name" => {
            "Name must be unique within a namespace. Is required when creating resources, although some resources may \
             allow a client to request the generation of an appropriate name automatically."
        }
        "Age" => {
            "CreationTimestamp is a timestamp representing the server time when this object was created."
        }
        "Status" => "The current state of the object.",
        "Ready" => "How many replicas or containers are ready, of how many that are wanted.",
        "Restarts" => "How often containers were restarted, and when that happened last.",
        "Containers" => "Names of each container in the template.",
        "Images" => "Images referenced by each container in the template.",
        "Selector" => "The labels of the pods that belong to the object.",
        _ => "",
    }
}
