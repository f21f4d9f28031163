//! The parsed form of a CRD's structural schema.
#![expect(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::pattern::SchemaPattern;

/// A node of a CRD's structural schema: a value's type, children, default and validations.
#[derive(Debug, Default)]
pub struct StructuralSchema {
    /// One of [`TYPES`], or empty for any type.
    pub ty: &'static str,
    pub is_nullable: bool,
    /// `x-kubernetes-preserve-unknown-fields`: whether unknown fields are kept.
    pub(crate) preserves_unknown_fields: bool,
    /// `x-kubernetes-embedded-resource`: whether the value is a Kubernetes object with metadata.
    pub(crate) is_embedded: bool,
    /// Whether any descendant is an embedded resource.
    pub(crate) has_embedded: bool,
    pub(crate) is_int_or_string: bool,
    pub properties: BTreeMap<String, Self>,
    pub(crate) additional_properties: AdditionalProperties,
    pub items: Option<Box<Self>>,
    pub default: Option<Value>,
    pub list_type: SchemaListType,
    /// The value validations, such as `maximum` or `pattern`, which do not affect the structure.
    pub validations: Option<Box<ValueValidations>>,
}

/// The OpenAPI types that a schema may declare.
pub const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// A schema's `additionalProperties`.
#[derive(Debug, Default)]
pub(crate) enum AdditionalProperties {
    #[default]
    Unset,
    Allowed(bool),
    Schema(Box<StructuralSchema>),
}

/// A schema's `x-kubernetes-list-type`, which determines how items are identified.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum SchemaListType {
    #[default]
    Atomic,
    Set,
    Map(Vec<String>),
}

#[derive(Debug, Default)]
pub struct ValueValidations {
    /// The `format`; empty if it is unset or unrecognized.
    pub format: String,
    /// The upper bound, and whether it is exclusive.
    pub(crate) maximum: Option<(f64, bool)>,
    pub(crate) minimum: Option<(f64, bool)>,
    pub(crate) multiple_of: Option<f64>,
    /// `minLength` and `maxLength`.
    pub length: MinMaxCount,
    pub items: MinMaxCount,
    pub properties: MinMaxCount,
    pub(crate) has_unique_items: bool,
    pub pattern: Option<SchemaPattern>,
    pub enum_values: Vec<Value>,
    pub required: Vec<String>,
    pub all_of: Vec<StructuralSchema>,
    pub(crate) any_of: Vec<StructuralSchema>,
    pub(crate) one_of: Vec<StructuralSchema>,
    pub(crate) not: Option<StructuralSchema>,
}

pub type MinMaxCount = (Option<i64>, Option<i64>);

fn text<'v>(schema: &'v Value, key: &str) -> &'v str {
    schema.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn flag(schema: &Value, key: &str) -> bool {
    schema.get(key) == Some(&Value::Bool(true))
}

fn strings(schema: &Value, key: &str) -> Vec<String> {
    let list = schema.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|v| v.as_str().map(str::to_owned)).collect()
}

fn parse_subschemas(schema: &Value, key: &str) -> Vec<StructuralSchema> {
    schema.get(key).and_then(Value::as_array).into_iter().flatten().map(StructuralSchema::parse).collect()
}

impl StructuralSchema {
    /// Parses an `openAPIV3Schema`. Invalid keywords are ignored, because CRD validation has already rejected them.
    pub fn parse(schema: &Value) -> Self {
        let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
        let ty = text(schema, "type");
        let node = Self {
            ty: TYPES.into_iter().find(|candidate| *candidate == ty).unwrap_or_default(),
            is_nullable: flag(schema, "nullable"),
            preserves_unknown_fields: flag(schema, "x-kubernetes-preserve-unknown-fields"),
            is_embedded: flag(schema, "x-kubernetes-embedded-resource"),
            has_embedded: false,
            is_int_or_string: flag(schema, "x-kubernetes-int-or-string"),
            properties: properties.map(|(name, schema)| (name.clone(), Self::parse(schema))).collect(),
            additional_properties: match schema.get("additionalProperties") {
                None | Some(Value::Null) => AdditionalProperties::Unset,
                Some(Value::Bool(allowed)) => AdditionalProperties::Allowed(*allowed),
                Some(schema) => AdditionalProperties::Schema(Box::new(Self::parse(schema))),
            },
            items: schema.get("items").filter(|s| s.is_object()).map(|s| Box::new(Self::parse(s))),
            default: schema.get("default").filter(|default| !default.is_null()).cloned(),
            list_type: match text(schema, "x-kubernetes-list-type") {
                "set" => SchemaListType::Set,
                "map" => SchemaListType::Map(strings(schema, "x-kubernetes-list-map-keys")),
                _ => SchemaListType::Atomic,
            },
            validations: ValueValidations::parse(schema).map(Box::new),
        };
        Self { has_embedded: super::embedded::has_embedded_descendant(&node), ..node }
    }

    /// Returns the schema of a field: `None` if the field is unknown, and `Some(None)` if it is allowed but
    /// has no schema.
    pub(crate) fn child(&self, name: &str) -> Option<Option<&Self>> {
        match (self.properties.get(name), &self.additional_properties) {
            (Some(property), _) => Some(Some(property)),
            (None, AdditionalProperties::Schema(schema)) => Some(Some(schema)),
            (None, AdditionalProperties::Allowed(_)) => Some(None),
            (None, AdditionalProperties::Unset) => None,
        }
    }
}

/// The OpenAPI keywords for value validations.
const VALIDATION_KEYWORDS: [&str; 18] = [
    "format",
    "maximum",
    "minimum",
    "multipleOf",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "minProperties",
    "maxProperties",
    "uniqueItems",
    "pattern",
    "enum",
    "required",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
];

impl ValueValidations {
    fn parse(schema: &Value) -> Option<Self> {
        if !VALIDATION_KEYWORDS.iter().any(|keyword| schema.get(keyword).is_some()) {
            return None;
        }
        let number = |key: &str| schema.get(key).and_then(Value::as_f64);
        let count = |key: &str| schema.get(key).and_then(Value::as_i64);
        let pattern = text(schema, "pattern");
        let format = text(schema, "format");
        Some(Self {
            format: if super::values::is_known_format(format) { format.to_owned() } else { String::new() },
            maximum: number("maximum").map(|bound| (bound, flag(schema, "exclusiveMaximum"))),
            minimum: number("minimum").map(|bound| (bound, flag(schema, "exclusiveMinimum"))),
            multiple_of: number("multipleOf"),
            length: (count("minLength"), count("maxLength")),
            items: (count("minItems"), count("maxItems")),
            properties: (count("minProperties"), count("maxProperties")),
            has_unique_items: flag(schema, "uniqueItems"),
            pattern: (!pattern.is_empty()).then(|| SchemaPattern::new(pattern)),
            enum_values: schema.get("enum").and_then(Value::as_array).cloned().unwrap_or_default(),
            required: strings(schema, "required"),
            all_of: parse_subschemas(schema, "allOf"),
            any_of: parse_subschemas(schema, "anyOf"),
            one_of: parse_subschemas(schema, "oneOf"),
            not: schema.get("not").filter(|not| not.is_object()).map(StructuralSchema::parse),
        })
    }
}

/// The schemas of a CRD by `apiVersion`.
pub type VersionSchemas = BTreeMap<String, Arc<StructuralSchema>>;
