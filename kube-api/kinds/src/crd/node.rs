//! A structural schema, read once.

use std::collections::BTreeMap;

use serde_json::Value;

use super::pattern::Pattern;

/// What a value must look like, and what is written where nothing is.
#[derive(Debug, Default)]
pub struct Node {
    /// One of [`TYPES`]; empty: any.
    pub ty: &'static str,
    pub is_nullable: bool,
    /// Whether fields that nobody knows are kept.
    pub(crate) preserves: bool,
    /// Whether it is an object of Kubernetes, with metadata.
    pub(crate) is_embedded: bool,
    /// Whether there are such objects below it.
    pub(crate) has_embedded: bool,
    pub(crate) is_int_or_string: bool,
    pub properties: BTreeMap<String, Self>,
    pub(crate) additional: Additional,
    pub items: Option<Box<Self>>,
    pub default: Option<Value>,
    pub list: List,
    /// What does not say where values are, but which are right.
    pub limits: Option<Box<Limits>>,
}

/// The types of values.
pub const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// What is known of fields without a name.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    #[default]
    Unsaid,
    Allowed(bool),
    Schema(Box<Node>),
}

/// How elements are told apart.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum List {
    #[default]
    Atomic,
    Set,
    Map(Vec<String>),
}

#[derive(Debug, Default)]
pub struct Limits {
    /// Empty: none that is known.
    pub format: String,
    /// The bound, and whether it is none of the values itself.
    pub(crate) maximum: Option<(f64, bool)>,
    pub(crate) minimum: Option<(f64, bool)>,
    pub(crate) multiple_of: Option<f64>,
    /// The least and the most.
    pub length: Bounds,
    pub items: Bounds,
    pub properties: Bounds,
    pub(crate) has_unique_items: bool,
    pub pattern: Option<Pattern>,
    pub values: Vec<Value>,
    pub required: Vec<String>,
    pub all_of: Vec<Node>,
    pub(crate) any_of: Vec<Node>,
    pub(crate) one_of: Vec<Node>,
    pub(crate) not: Option<Node>,
}

pub type Bounds = (Option<i64>, Option<i64>);

fn text<'v>(schema: &'v Value, key: &str) -> &'v str {
    schema.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn flag(schema: &Value, key: &str) -> bool {
    schema.get(key) == Some(&Value::Bool(true))
}

fn texts(schema: &Value, key: &str) -> Vec<String> {
    let list = schema.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|v| v.as_str().map(str::to_owned)).collect()
}

fn nodes(schema: &Value, key: &str) -> Vec<Node> {
    schema.get(key).and_then(Value::as_array).into_iter().flatten().map(Node::parse).collect()
}

impl Node {
    /// Reads an `openAPIV3Schema`. What makes no sense was refused when the definition was written, and says nothing here.
    pub fn parse(schema: &Value) -> Self {
        let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
        let ty = text(schema, "type");
        let node = Self {
            ty: TYPES.into_iter().find(|known| *known == ty).unwrap_or_default(),
            is_nullable: flag(schema, "nullable"),
            preserves: flag(schema, "x-kubernetes-preserve-unknown-fields"),
            is_embedded: flag(schema, "x-kubernetes-embedded-resource"),
            has_embedded: false,
            is_int_or_string: flag(schema, "x-kubernetes-int-or-string"),
            properties: properties.map(|(name, schema)| (name.clone(), Self::parse(schema))).collect(),
            additional: match schema.get("additionalProperties") {
                None | Some(Value::Null) => Additional::Unsaid,
                Some(Value::Bool(allowed)) => Additional::Allowed(*allowed),
                Some(schema) => Additional::Schema(Box::new(Self::parse(schema))),
            },
            items: schema.get("items").filter(|s| s.is_object()).map(|s| Box::new(Self::parse(s))),
            default: schema.get("default").filter(|default| !default.is_null()).cloned(),
            list: match text(schema, "x-kubernetes-list-type") {
                "set" => List::Set,
                "map" => List::Map(texts(schema, "x-kubernetes-list-map-keys")),
                _ => List::Atomic,
            },
            limits: Limits::parse(schema).map(Box::new),
        };
        Self { has_embedded: super::embedded::has_any(&node), ..node }
    }

    /// What is known of a field. `None`: nobody knows it; `Some(None)`: it is allowed and no more.
    pub(crate) fn child(&self, name: &str) -> Option<Option<&Self>> {
        match (self.properties.get(name), &self.additional) {
            (Some(known), _) => Some(Some(known)),
            (None, Additional::Schema(schema)) => Some(Some(schema)),
            (None, Additional::Allowed(_)) => Some(None),
            (None, Additional::Unsaid) => None,
        }
    }
}

/// Words that say which values are right.
const LIMITS: [&str; 18] = [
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

impl Limits {
    fn parse(schema: &Value) -> Option<Self> {
        if !LIMITS.iter().any(|word| schema.get(word).is_some()) {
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
            pattern: (!pattern.is_empty()).then(|| Pattern::new(pattern)),
            values: schema.get("enum").and_then(Value::as_array).cloned().unwrap_or_default(),
            required: texts(schema, "required"),
            all_of: nodes(schema, "allOf"),
            any_of: nodes(schema, "anyOf"),
            one_of: nodes(schema, "oneOf"),
            not: schema.get("not").filter(|not| not.is_object()).map(Node::parse),
        })
    }
}
