//! How values are merged: as wholes, or by their parts.

use std::slice;

use kube_api_schema::schema::{Definition, ListType, Schema, Type};
use serde_json::Value;

use super::element;

/// How the parts of a value are told apart, and whether they have owners of their own.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape<'s> {
    /// One owner for all of it.
    Atomic,
    /// An object with known fields.
    Struct(&'s Definition),
    /// An object whose values look like this.
    Map(&'s Schema),
    /// A list of scalars, each at most once.
    Set,
    /// A list of objects that are told apart by these keys.
    Keyed(&'s [String], &'s Schema),
    /// Nobody knows: objects have parts, all else has none.
    Deduced,
}

impl<'s> Shape<'s> {
    pub(super) fn of(schema: &'s Schema) -> Self {
        match &schema.ty {
            _ if schema.atomic => Self::Atomic,
            Type::Object | Type::Any => Self::Deduced,
            Type::Map(values) => Self::Map(values),
            Type::List(items) => Self::of_list(schema, items),
            Type::Struct(definition) => Self::of_definition(definition.get()),
            _ => Self::Atomic,
        }
    }

    fn of_definition(definition: &'s Definition) -> Self {
        match &definition.scalar {
            Some(Type::Object | Type::Any) => Self::Deduced,
            Some(_) => Self::Atomic,
            None if definition.atomic => Self::Atomic,
            None => Self::Struct(definition),
        }
    }

    /// Lists without a type are merged as strategic merge patch does it.
    fn of_list(schema: &'s Schema, items: &'s Schema) -> Self {
        match (&schema.list_type, &schema.merge_key) {
            (Some(ListType::Map(keys)), _) => Self::Keyed(keys, items),
            (Some(ListType::Set), _) => Self::Set,
            (None, Some(key)) if schema.patch.merge => Self::Keyed(slice::from_ref(key), items),
            (None, None) if schema.patch.merge => Self::Set,
            _ => Self::Atomic,
        }
    }

    /// How the value of a field is merged; `None`: the object has no such field.
    pub(super) fn known_field(self, name: &str) -> Option<Self> {
        match self {
            Self::Struct(definition) => match definition.property(name) {
                Some(property) => Some(Self::of(&property.schema)),
                None => definition.preserve_unknown.then_some(Self::Deduced),
            },
            Self::Map(values) => Some(Self::of(values)),
            Self::Deduced => Some(Self::Deduced),
            Self::Atomic | Self::Set | Self::Keyed(..) => None,
        }
    }

    pub(super) fn field(self, name: &str) -> Self {
        self.known_field(name).unwrap_or(Self::Deduced)
    }

    /// Whether the definition of an object names this field; entries of maps are named by whoever writes them.
    pub(super) fn declares(self, name: &str) -> bool {
        matches!(self, Self::Struct(definition) if definition.property(name).is_some())
    }

    /// How items of a list are merged.
    pub(super) fn items(self) -> Self {
        match self {
            Self::Keyed(_, items) => Self::of(items),
            _ => Self::Atomic,
        }
    }

    /// What tells an item of a list from the others; `None`: it has nothing of the sort.
    pub(super) fn element(self, item: &Value) -> Option<String> {
        match self {
            Self::Keyed(keys, items) => element::keyed(item, keys, items),
            Self::Set => element::scalar(item),
            _ => None,
        }
    }

    /// How the part behind a path element is merged.
    pub(super) fn part(self, element: &str) -> Self {
        match element.strip_prefix("f:") {
            Some(name) => self.field(name),
            None => self.items(),
        }
    }
}
