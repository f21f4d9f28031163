//! The order in which upstream writes the fields of a JSON object: that of the Go type. It mostly follows the
//! protobuf field numbers, and `schemas/order.txt` lists the exceptions.

use std::fmt;
use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::table::{self, FieldPresence, MessageDescriptor, ProtobufFieldType};

const EXCEPTIONS: &str = include_str!("../../schemas/order.txt");

/// A field's name, and the order within its value.
pub(super) type OrderedField = (&'static str, FieldOrder);

const KIND: OrderedField = FieldOrder::leaf("kind");
const API_VERSION: OrderedField = FieldOrder::leaf("apiVersion");
const METADATA: OrderedField = ("metadata", FieldOrder::METADATA);
const CUSTOM_RESOURCE: FieldOrder = FieldOrder::listed(&[KIND, API_VERSION, METADATA]);
const TABLE: FieldOrder = FieldOrder::listed(&[
    KIND,
    API_VERSION,
    METADATA,
    ("columnDefinitions", TABLE_COLUMN),
    ("rows", FieldOrder::TABLE_ROW),
]);
const TABLE_COLUMN: FieldOrder = FieldOrder::listed(&[
    FieldOrder::leaf("name"),
    FieldOrder::leaf("type"),
    FieldOrder::leaf("format"),
    FieldOrder::leaf("description"),
]);
const ROW_CONDITION: FieldOrder =
    FieldOrder::listed(&[FieldOrder::leaf("type"), FieldOrder::leaf("status"), FieldOrder::leaf("reason")]);

static OBJECT_META: LazyLock<&[OrderedField]> = LazyLock::new(|| {
    table::find_message("meta.v1", "ObjectMeta").map_or(&[], MessageDescriptor::json_fields)
});

/// The order of the fields in a JSON object, or in each object of a list. Unknown fields come last, by name.
#[derive(Clone, Copy)]
pub struct FieldOrder(Source);

#[derive(Clone, Copy)]
enum Source {
    Listed(&'static [OrderedField]),
    Message(&'static MessageDescriptor),
    /// A map whose values are messages.
    Map(&'static MessageDescriptor),
    Kind,
    Metadata,
}

impl FieldOrder {
    /// The order of the type that an object's `apiVersion` and `kind` name.
    pub const BY_KIND: Self = Self(Source::Kind);
    /// The order of a row of a `Table`.
    pub const TABLE_ROW: Self =
        Self::listed(&[Self::leaf("cells"), ("conditions", ROW_CONDITION), ("object", Self::BY_KIND)]);
    pub(crate) const BY_NAME: Self = Self::listed(&[]);
    pub(crate) const METADATA: Self = Self(Source::Metadata);

    /// Creates an order from a list of fields.
    pub const fn listed(fields: &'static [OrderedField]) -> Self {
        Self(Source::Listed(fields))
    }

    /// Describes a field whose value has no order of its own.
    pub const fn leaf(name: &'static str) -> OrderedField {
        (name, Self::BY_NAME)
    }

    /// Returns the known fields of this object, in order.
    pub(crate) fn fields(self, object: &Map<String, Value>) -> &'static [OrderedField] {
        match self.0 {
            Source::Listed(fields) => fields,
            Source::Message(message) => message.json_fields(),
            Source::Map(_) => &[],
            Source::Kind => Self::of_kind(object).fields(object),
            Source::Metadata => *OBJECT_META,
        }
    }

    /// Returns the order within the values of all other fields.
    pub(crate) fn of_other_fields(self) -> Self {
        if let Source::Map(message) = self.0 { Self(Source::Message(message)) } else { Self::BY_NAME }
    }

    fn of_kind(object: &Map<String, Value>) -> Self {
        let (version, kind) = super::envelope::type_meta(object);
        if kind == "Table" && matches!(version, "meta.k8s.io/v1" | "meta.k8s.io/v1beta1") {
            return TABLE;
        }

        match table::message_for_kind(version, kind) {
            Some(message) => Self(Source::Message(message)),
            None => CUSTOM_RESOURCE,
        }
    }

    fn of_type(ty: &ProtobufFieldType) -> Self {
        match ty {
            ProtobufFieldType::Message(message) | ProtobufFieldType::SchemaUnion(_, message) => {
                Self(Source::Message(message))
            }
            ProtobufFieldType::List(item) => Self::of_type(item),
            ProtobufFieldType::Map(item) => match Self::of_type(item).0 {
                Source::Message(message) => Self(Source::Map(message)),
                _ => Self::BY_NAME,
            },
            _ => Self::BY_NAME,
        }
    }
}

impl fmt::Debug for FieldOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FieldOrder").finish_non_exhaustive()
    }
}

/// Lists the JSON fields of a message, including those of inlined messages.
pub(super) fn json_fields(message: &MessageDescriptor) -> Vec<OrderedField> {
    let prefix = format!("{}.{} ", message.package, message.name());
    let exception = EXCEPTIONS.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default();

    // The sort is stable, so the fields that an exception does not list stay in the order of their numbers.
    let mut fields: Vec<_> = message.fields().iter().collect();
    fields.sort_by_cached_key(|field| {
        let position = exception.split(' ').position(|listed| listed.parse() == Ok(field.number));
        position.unwrap_or(usize::MAX)
    });

    let mut ordered = if message.is_kind { vec![KIND, API_VERSION] } else { Vec::new() };
    for field in fields {
        match (field.presence, &field.ty) {
            (FieldPresence::Inline, ProtobufFieldType::Message(inner)) => ordered.extend(inner.json_fields()),
            (_, ty) => ordered.push((field.name, FieldOrder::of_type(ty))),
        }
    }
    ordered
}
