//! Derives from the schema whether server-side apply merges a value atomically or granularly.

use std::slice;

use kube_api_schema::schema::{Definition, ListType, Schema, Type};
use serde_json::Value;

use super::element;

/// The merge strategy of a value: how its children are identified, and whether they are owned separately.
#[derive(Debug, Clone, Copy)]
pub(super) enum MergeStrategy<'s> {
    /// A value that is owned and replaced as a whole.
    Atomic,
    /// A granular object with declared fields.
    Struct(&'s Definition),
    /// A granular map whose values have this schema.
    Map(&'s Schema),
    /// A list of unique scalars (`x-kubernetes-list-type: set`).
    Set,
    /// A list of objects that are identified by these keys (`x-kubernetes-list-type: map`).
    Keyed(&'s [String], &'s Schema),
    /// A value without a schema: objects are granular, and everything else is atomic.
    Deduced,
}

impl<'s> MergeStrategy<'s> {
    pub(super) fn from_schema(schema: &'s Schema) -> Self {
        if schema.atomic {
            return Self::Atomic;
        }
        match &schema.ty {
            Type::Object | Type::Any => Self::Deduced,
            Type::Map(values) => Self::Map(values),
            Type::List(items) => Self::from_list_schema(schema, items),
            Type::Struct(definition) => Self::from_definition(definition.get()),
            _ => Self::Atomic,
        }
    }

    fn from_definition(definition: &'s Definition) -> Self {
        match &definition.scalar {
            // A `RawExtension` is applied as a whole, unlike the other types that hold arbitrary JSON.
            Some(Type::Object | Type::Any) if definition.short_name() == "RawExtension" => Self::Atomic,
            Some(Type::Object | Type::Any) => Self::Deduced,
            Some(_) => Self::Atomic,
            None if definition.atomic => Self::Atomic,
            None => Self::Struct(definition),
        }
    }

    /// Returns the merge strategy of a list. Without a list type, its strategic merge patch strategy decides.
    fn from_list_schema(schema: &'s Schema, items: &'s Schema) -> Self {
        match (&schema.list_type, &schema.merge_key) {
            (Some(ListType::Map(keys)), _) => Self::Keyed(keys, items),
            (Some(ListType::Set), _) => Self::Set,
            (None, Some(key)) if schema.patch.merge => Self::Keyed(slice::from_ref(key), items),
            (None, None) if schema.patch.merge => Self::Set,
            _ => Self::Atomic,
        }
    }

    /// Whether the fields of an object are merged and owned separately.
    pub(super) fn is_granular_map(self) -> bool {
        matches!(self, Self::Struct(_) | Self::Map(_) | Self::Deduced)
    }

    /// Whether the items of a list are merged and owned separately.
    pub(super) fn is_granular_list(self) -> bool {
        matches!(self, Self::Set | Self::Keyed(..))
    }

    /// Returns the merge strategy of a field's value. It is deduced if the schema has no such field.
    pub(super) fn field(self, name: &str) -> Self {
        match self {
            Self::Struct(definition) => match definition.property(name) {
                Some(property) => Self::from_schema(&property.schema),
                None => Self::Deduced,
            },
            Self::Map(values) => Self::from_schema(values),
            Self::Deduced | Self::Atomic | Self::Set | Self::Keyed(..) => Self::Deduced,
        }
    }

    /// Whether the schema declares this field by name, unlike a map key, which the client chooses.
    pub(super) fn declares(self, name: &str) -> bool {
        matches!(self, Self::Struct(definition) if definition.property(name).is_some())
    }

    /// Returns the merge strategy of a list's items.
    pub(super) fn items(self) -> Self {
        match self {
            Self::Keyed(_, items) => Self::from_schema(items),
            _ => Self::Atomic,
        }
    }

    /// Returns the path element that identifies a list item; `None` if the item has no key.
    pub(super) fn path_element(self, item: &Value) -> Option<String> {
        match self {
            Self::Keyed(keys, items) => element::keyed(item, keys, items),
            Self::Set => element::scalar(item),
            _ => None,
        }
    }

    /// Returns the merge strategy of the child at a path element.
    pub(super) fn child(self, element: &str) -> Self {
        match element.strip_prefix("f:") {
            Some(name) => self.field(name),
            None => self.items(),
        }
    }
}
