//! A CRD's `additionalPrinterColumns`.

use std::borrow::Cow;

use kube_api_schema::object::text;
use serde_json::{Value, json};

use super::definition::items;
use crate::columns::{Column, Printer};
use crate::json_path::JsonPath;

pub(super) const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
pub(super) const FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// Builds the table printer for a CRD version. Without columns it prints `Age`.
pub(crate) fn printer(version: &Value) -> Printer {
    let age = [json!({
        "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp",
        "description": "CreationTimestamp is a timestamp representing the server time when this object was created.",
    })];
    let columns = items(version, "/additionalPrinterColumns");
    let columns = if columns.is_empty() { &age } else { columns };
    Printer::from_crd_columns(columns.iter().filter_map(parse_column))
}

/// Parses a column; `None` if its type is unknown or its JSONPath is invalid.
fn parse_column(column: &Value) -> Option<(Column, JsonPath)> {
    let ty = text(column, "/type");
    let format = text(column, "/format");
    let priority = column["priority"].as_i64().unwrap_or_default();
    let json_path = text(column, "/jsonPath");
    let description = match text(column, "/description") {
        "" => format!("Custom resource definition column (in JSONPath format): {json_path}"),
        given => given.to_owned(),
    };

    let definition = Column {
        name: Cow::Owned(text(column, "/name").to_owned()),
        ty: TYPES.into_iter().find(|known| *known == ty)?,
        format: FORMATS.into_iter().find(|known| *known == format).unwrap_or_default(),
        description: Cow::Owned(description),
        priority: i32::try_from(priority).unwrap_or_default(),
    };
    Some((definition, JsonPath::parse(json_path)?))
}
