//! Descriptors of the protobuf messages. The table's format is documented in `schemas/generate_protobuf.py`.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{LazyLock, OnceLock};

use super::field_order::{self, OrderedField};
use super::transcode::MessageLayout;
use crate::Level;

const TABLE_SOURCE: &str = include_str!("../../schemas/protobuf.txt");
/// The package of the `meta.k8s.io` types, which all API groups share.
const META_PACKAGE: &str = "meta.v1";

/// A protobuf message descriptor, whose fields are parsed on first use.
pub(super) struct MessageDescriptor {
    pub(super) package: &'static str,
    name: &'static str,
    pub(super) is_kind: bool,
    field_specs: &'static str,
    fields: OnceLock<Vec<FieldDescriptor>>,
    layout: OnceLock<Option<Box<MessageLayout>>>,
    json_fields: OnceLock<Vec<OrderedField>>,
}

/// The descriptor of one protobuf field.
pub(super) struct FieldDescriptor {
    pub(super) number: u32,
    pub(super) presence: FieldPresence,
    /// The field's JSON name.
    pub(super) name: &'static str,
    pub(super) ty: ProtobufFieldType,
    /// The Kubernetes minor versions that have this field, or `None` if all do.
    pub(super) minors: Option<RangeInclusive<u8>>,
}

impl FieldDescriptor {
    pub(super) fn exists_at(&self, level: Level) -> bool {
        self.minors.as_ref().is_none_or(|minors| minors.contains(&level.minor()))
    }
}

/// How a field's absent and zero values are represented in protobuf and JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldPresence {
    /// A zero value is written in protobuf but omitted from JSON.
    OmitEmpty,
    /// A zero value is written in both protobuf and JSON.
    Always,
    /// A Go pointer: unset differs from zero, and is omitted in both encodings.
    Pointer,
    /// An embedded message whose fields are inlined into the parent JSON object.
    Inline,
}

pub(super) enum ProtobufFieldType {
    String,
    Bool,
    Int,
    Double,
    Bytes,
    Quantity,
    IntOrString,
    Time,
    MicroTime,
    /// Arbitrary JSON, stored as text.
    Json,
    /// A list of strings in a wrapper message.
    Strings,
    /// A union of `JSONSchemaProps` and another type, with the descriptor of `JSONSchemaProps`.
    SchemaUnion(SchemaUnion, &'static MessageDescriptor),
    List(Box<Self>),
    Map(Box<Self>),
    Message(&'static MessageDescriptor),
}

/// The non-schema alternative in a union such as `JSONSchemaPropsOrBool`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SchemaUnion {
    Schemas,
    Bool,
    Strings,
}

struct MessageDescriptorTable {
    messages: Vec<MessageDescriptor>,
    by_name: HashMap<(&'static str, &'static str), usize>,
    /// Maps an `apiVersion` to the protobuf package of its kinds.
    packages: HashMap<&'static str, &'static str>,
}

static TABLE: LazyLock<MessageDescriptorTable> = LazyLock::new(|| {
    let mut messages = Vec::new();
    let mut packages = HashMap::new();
    let mut package = "";
    for line in TABLE_SOURCE.lines() {
        match line.strip_prefix(' ') {
            Some(line) => messages.push(parse_message(package, line)),
            None => {
                let (name, version) = line.split_once(' ').unwrap_or((line, ""));
                package = name;
                // The `apiVersion` `v1` has two protobuf packages. The first one is registered here, and
                // `meta.v1` is looked up by name.
                packages.entry(version).or_insert(name);
            }
        }
    }
    let by_name = messages.iter().enumerate().map(|(at, message)| ((message.package, message.name), at));
    MessageDescriptorTable { by_name: by_name.collect(), packages, messages }
});

fn parse_message(package: &'static str, line: &'static str) -> MessageDescriptor {
    let (name, field_specs) = line.split_once(' ').unwrap_or((line, ""));
    let kind = name.strip_suffix('!');
    MessageDescriptor {
        package,
        name: kind.unwrap_or(name),
        is_kind: kind.is_some(),
        field_specs,
        fields: OnceLock::new(),
        layout: OnceLock::new(),
        json_fields: OnceLock::new(),
    }
}

/// Finds a message by name. An unqualified name is resolved in `package`.
pub(super) fn find_message(package: &str, name: &str) -> Option<&'static MessageDescriptor> {
    let (package, name) = name.rsplit_once('.').unwrap_or((package, name));
    TABLE.messages.get(*TABLE.by_name.get(&(package, name))?)
}

/// Finds the top-level message of a kind.
pub(super) fn message_for_kind(api_version: &str, kind: &str) -> Option<&'static MessageDescriptor> {
    let package = TABLE.packages.get(api_version).copied();
    let mut message = package.and_then(|package| find_message(package, kind));

    // Kinds such as `Status` are in the meta package, although their `apiVersion` is `v1`.
    if message.is_none() && matches!(api_version, "" | "v1" | "meta.k8s.io/v1") {
        message = find_message(META_PACKAGE, kind);
    }
    message.filter(|message| message.is_kind)
}

#[cfg(test)]
pub(super) fn all_messages() -> &'static [MessageDescriptor] {
    &TABLE.messages
}

/// Returns the `DeleteOptions` message, which is valid in every API group.
pub(super) fn delete_options() -> Option<&'static MessageDescriptor> {
    find_message(META_PACKAGE, "DeleteOptions")
}

impl MessageDescriptor {
    pub(super) fn name(&self) -> &str {
        self.name
    }

    /// Returns the fields, sorted by field number.
    pub(super) fn fields(&self) -> &[FieldDescriptor] {
        self.fields.get_or_init(|| {
            self.field_specs.split_whitespace().filter_map(|word| parse_field(self.package, word)).collect()
        })
    }

    /// Returns the transcoder's lookup tables, or `None` if it cannot handle this message.
    pub(super) fn layout(&'static self) -> Option<&'static MessageLayout> {
        self.layout.get_or_init(|| MessageLayout::new(self).map(Box::new)).as_deref()
    }

    /// Returns the fields of the JSON object, in upstream's order.
    pub(super) fn json_fields(&self) -> &[OrderedField] {
        self.json_fields.get_or_init(|| field_order::json_fields(self))
    }

    /// Returns the field with the given number.
    pub(super) fn field(&self, number: u32) -> Option<&FieldDescriptor> {
        let fields = self.fields();
        fields.get(fields.binary_search_by_key(&number, |field| field.number).ok()?)
    }
}

/// Parses a field such as `3*replicas/i@36-37`: its number, a mark for its presence, its JSON name, and
/// optionally its type and its minor versions.
fn parse_field(package: &'static str, word: &'static str) -> Option<FieldDescriptor> {
    let (word, minors) = word.split_once('@').unwrap_or((word, ""));
    let (number, rest) = word.split_at(word.find([':', '+', '*', '>'])?);
    let (mark, rest) = rest.split_at(1);
    let presence = match mark {
        ":" => FieldPresence::OmitEmpty,
        "+" => FieldPresence::Always,
        "*" => FieldPresence::Pointer,
        _ => FieldPresence::Inline,
    };

    // The table omits the type of a string.
    let (name, ty) = rest.split_once('/').unwrap_or((rest, "s"));
    Some(FieldDescriptor {
        number: number.parse().ok()?,
        presence,
        name,
        ty: parse_type(package, ty)?,
        minors: parse_minors(minors),
    })
}

fn parse_minors(text: &str) -> Option<RangeInclusive<u8>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

fn schema_union(package: &str, alternative: SchemaUnion) -> Option<ProtobufFieldType> {
    Some(ProtobufFieldType::SchemaUnion(alternative, find_message(package, "JSONSchemaProps")?))
}

fn parse_type(package: &'static str, text: &'static str) -> Option<ProtobufFieldType> {
    if let Some(item) = text.strip_prefix('[') {
        return Some(ProtobufFieldType::List(Box::new(parse_type(package, item)?)));
    }
    if let Some(item) = text.strip_prefix('{') {
        return Some(ProtobufFieldType::Map(Box::new(parse_type(package, item)?)));
    }

    Some(match text {
        "s" => ProtobufFieldType::String,
        "b" => ProtobufFieldType::Bool,
        "i" => ProtobufFieldType::Int,
        "d" => ProtobufFieldType::Double,
        "y" => ProtobufFieldType::Bytes,
        "q" => ProtobufFieldType::Quantity,
        "x" => ProtobufFieldType::IntOrString,
        "t" => ProtobufFieldType::Time,
        "u" => ProtobufFieldType::MicroTime,
        "j" => ProtobufFieldType::Json,
        "w" => ProtobufFieldType::Strings,
        "a" => schema_union(package, SchemaUnion::Schemas)?,
        "o" => schema_union(package, SchemaUnion::Bool)?,
        "p" => schema_union(package, SchemaUnion::Strings)?,
        name => ProtobufFieldType::Message(find_message(package, name)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protobuf_descriptors_all_parse() {
        assert!(TABLE.messages.len() > 700);
        for message in &TABLE.messages {
            let fields = message.fields();
            let field_specs = message.field_specs.split_whitespace().count();
            assert_eq!(fields.len(), field_specs, "{}.{}", message.package, message.name);
            assert!(fields.is_sorted_by_key(|field| field.number));
        }
    }

    #[test]
    fn protobuf_message_is_found_by_api_version_and_kind() {
        let found =
            |version, name| message_for_kind(version, name).map(|message| (message.package, message.name));
        assert_eq!(found("v1", "Pod"), Some(("core.v1", "Pod")));
        assert_eq!(found("apps/v1", "DeploymentList"), Some(("apps.v1", "DeploymentList")));
        assert_eq!(found("v1", "Status"), Some(("meta.v1", "Status")));
        assert_eq!(
            found("meta.k8s.io/v1", "PartialObjectMetadata"),
            Some((META_PACKAGE, "PartialObjectMetadata"))
        );
        for (version, name) in [("v1", "PodSpec"), ("example.com/v1", "Status"), ("apps/v1", "Pod"), ("", "")]
        {
            assert_eq!(found(version, name), None, "{version} {name}");
        }
    }
}
