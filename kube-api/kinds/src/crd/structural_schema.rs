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

/// The keywords of a schema that restrict a value without affecting its structure.
#[derive(Debug, Default)]
pub struct ValueValidations {
    /// The `format`; empty if it is unset or unrecognized.
    pub format: String,
    pub(crate) maximum: Option<NumericBound>,
    pub(crate) minimum: Option<NumericBound>,
    pub(crate) multiple_of: Option<f64>,
    /// `minLength` and `maxLength`.
    pub length: CountBounds,
    /// `minItems` and `maxItems`.
    pub items: CountBounds,
    /// `minProperties` and `maxProperties`.
    pub properties: CountBounds,
    pub(crate) has_unique_items: bool,
    pub pattern: Option<SchemaPattern>,
    pub enum_values: Vec<Value>,
    pub required: Vec<String>,
    pub all_of: Vec<StructuralSchema>,
    pub(crate) any_of: Vec<StructuralSchema>,
    pub(crate) one_of: Vec<StructuralSchema>,
    pub(crate) not: Option<StructuralSchema>,
}

/// A schema's `minimum` or `maximum`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NumericBound {
    pub(crate) limit: f64,
    pub(crate) is_exclusive: bool,
}

impl NumericBound {
    fn parse(schema: &Value, limit_key: &str, exclusive_key: &str) -> Option<Self> {
        Some(Self { limit: schema[limit_key].as_f64()?, is_exclusive: flag(schema, exclusive_key) })
    }
}

/// The inclusive bounds on a number of characters, items or properties.
#[derive(Debug, Clone, Copy, Default)]
pub struct CountBounds {
    pub min: Option<i64>,
    pub max: Option<i64>,
}

impl CountBounds {
    fn parse(schema: &Value, min_key: &str, max_key: &str) -> Self {
        Self { min: schema[min_key].as_i64(), max: schema[max_key].as_i64() }
    }
}

fn text<'v>(schema: &'v Value, key: &str) -> &'v str {
    schema.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn flag(schema: &Value, key: &str) -> bool {
    schema.get(key) == Some(&Value::Bool(true))
}

fn strings(schema: &Value, key: &str) -> Vec<String> {
    let list = schema.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn parse_subschema(schema: &Value, key: &str) -> Option<StructuralSchema> {
    schema.get(key).filter(|subschema| subschema.is_object()).map(StructuralSchema::parse)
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
            items: parse_subschema(schema, "items").map(Box::new),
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

    /// Returns the schema of a field, from `properties` or else from `additionalProperties`.
    pub(crate) fn field_schema(&self, name: &str) -> Option<&Self> {
        match (self.properties.get(name), &self.additional_properties) {
            (Some(property), _) => Some(property),
            (None, AdditionalProperties::Schema(schema)) => Some(schema),
            (None, AdditionalProperties::Allowed(_) | AdditionalProperties::Unset) => None,
        }
    }

    /// Whether `additionalProperties` is set, so that pruning keeps fields outside `properties`. That holds even
    /// for `false`, where validation rejects them instead.
    pub(crate) fn has_additional_properties(&self) -> bool {
        !matches!(self.additional_properties, AdditionalProperties::Unset)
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

        let pattern = text(schema, "pattern");
        let format = text(schema, "format");
        Some(Self {
            format: if super::values::is_known_format(format) { format.to_owned() } else { String::new() },
            maximum: NumericBound::parse(schema, "maximum", "exclusiveMaximum"),
            minimum: NumericBound::parse(schema, "minimum", "exclusiveMinimum"),
            multiple_of: schema["multipleOf"].as_f64(),
            length: CountBounds::parse(schema, "minLength", "maxLength"),
            items: CountBounds::parse(schema, "minItems", "maxItems"),
            properties: CountBounds::parse(schema, "minProperties", "maxProperties"),
            has_unique_items: flag(schema, "uniqueItems"),
            pattern: if pattern.is_empty() { None } else { Some(SchemaPattern::new(pattern)) },
            enum_values: schema["enum"].as_array().cloned().unwrap_or_default(),
            required: strings(schema, "required"),
            all_of: parse_subschemas(schema, "allOf"),
            any_of: parse_subschemas(schema, "anyOf"),
            one_of: parse_subschemas(schema, "oneOf"),
            not: parse_subschema(schema, "not"),
        })
    }
}

/// The schemas of a CRD by `apiVersion`.
pub type VersionSchemas = BTreeMap<String, Arc<StructuralSchema>>;
