//! Builds `Table` and `PartialObjectMetadata` responses.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::Printer;
use crate::kinds::Kind;

/// How much of the object a table row includes besides its cells (the `includeObject` query parameter).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IncludeObject {
    /// Only the cells.
    None,
    /// The object's metadata.
    #[default]
    Metadata,
    /// The whole object.
    Object,
}

impl IncludeObject {
    /// Parses the `includeObject` query parameter. An empty value means `Metadata`, and an invalid one
    /// returns `None`.
    pub fn from_parameter(text: &str) -> Option<Self> {
        match text {
            "" | "Metadata" => Some(Self::Metadata),
            "None" => Some(Self::None),
            "Object" => Some(Self::Object),
            _ => None,
        }
    }
}

/// Builds a `meta.k8s.io/v1` Table of the objects. `metadata` is the list metadata (resourceVersion,
/// continue, remainingItemCount), or `{"resourceVersion": …}` for a single object. `headings` includes the
/// column definitions, which a watch sends only with its first event.
pub fn table<'v>(
    kind: &Kind,
    objects: impl IntoIterator<Item = &'v Value>,
    metadata: Value,
    include: IncludeObject,
    now: Timestamp,
    headings: bool,
) -> Value {
    let rows: Vec<Value> = objects.into_iter().map(|object| row(kind, object, include, now)).collect();
    let mut value = json!({
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": metadata,
        "columnDefinitions": null,
        "rows": rows,
    });
    if headings {
        value["columnDefinitions"] = kind.printer.columns().iter().map(column_definition).collect();
    }
    value
}

fn column_definition(column: &super::Column) -> Value {
    json!({
        "name": column.name,
        "type": column.ty,
        "format": column.format,
        "description": column.description,
        "priority": column.priority,
    })
}

/// Builds the table row of one object.
pub fn row(kind: &Kind, object: &Value, include: IncludeObject, now: Timestamp) -> Value {
    // The columns of a built-in kind are defined only for its storage version.
    let cells = if kind.printer.uses_storage_version && !kind.is_storage_version() {
        let mut stored = object.clone();
        kind.to_storage(&mut stored);
        kind.printer.cells(&stored, now)
    } else {
        kind.printer.cells(object, now)
    };

    let mut row = Map::new();
    row.insert("cells".to_owned(), cells.into());
    if let Some(conditions) = (kind.printer.conditions)(object) {
        row.insert("conditions".to_owned(), conditions);
    }

    let included = match include {
        IncludeObject::None => Value::Null,
        IncludeObject::Metadata => partial_object(object),
        IncludeObject::Object => object.clone(),
    };
    row.insert("object".to_owned(), included);
    Value::Object(row)
}

/// Returns the object's metadata as a `PartialObjectMetadata`.
pub fn partial_object(object: &Value) -> Value {
    let metadata = object.get("metadata").cloned().unwrap_or_else(|| json!({}));
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata})
}

/// Builds a `PartialObjectMetadataList` of the objects, with the given list metadata.
pub fn partial_list<'v>(objects: impl IntoIterator<Item = &'v Value>, metadata: Value) -> Value {
    let items: Vec<Value> = objects.into_iter().map(partial_object).collect();
    json!({"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "items": items})
}

impl Printer {
    /// Returns the printer for the `scale` subresource of a kind.
    pub fn for_scale(kind: &Kind) -> Self {
        Self::for_scale_of(&kind.schema)
    }
}
