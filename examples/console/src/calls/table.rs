//! The `meta.k8s.io/v1` Table in which the API server renders objects of any kind. k8s-openapi has no type for it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use serde::Deserialize;
use serde_json::Value;

/// The media type that asks for a [`Table`].
pub(super) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// A page of a list, or the single row of a watch event. Go encodes an empty list as null.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Table {
    pub(super) metadata: ListMeta,
    /// The columns, which only the page interprets.
    pub(super) column_definitions: Option<Vec<Value>>,
    pub(super) rows: Option<Vec<TableRow>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TableRow {
    /// A value for each column, which only the page interprets.
    pub(super) cells: Value,
    pub(super) object: Option<PartialObjectMetadata>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PartialObjectMetadata {
    pub(super) metadata: RowMetadata,
}

/// The few fields of `ObjectMeta` that a row needs. Annotations are left out, since one may hold a copy of a Secret.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RowMetadata {
    pub(super) namespace: Option<String>,
    pub(super) name: Option<String>,
    pub(super) creation_timestamp: Option<String>,
    pub(super) resource_version: Option<String>,
}

impl Table {
    /// Returns the resourceVersion of the first row's object.
    pub(super) fn first_row_version(&self) -> Option<&str> {
        let row = self.rows.as_ref()?.first()?;
        row.object.as_ref()?.metadata.resource_version.as_deref()
    }
}
