//! A builder for the OpenAPI schemas of CRDs.

use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Clone, Serialize)]
pub(super) struct Schema(Value);

pub(super) fn typed(name: &str) -> Schema {
    Schema(json!({"type": name}))
}

pub(super) fn object() -> Schema {
    typed("object")
}

pub(super) fn string() -> Schema {
    typed("string")
}

/// A string that may be empty.
pub(super) fn text(max_length: u32) -> Schema {
    string().with("maxLength", max_length)
}

pub(super) fn non_empty(max_length: u32) -> Schema {
    text(max_length).with("minLength", 1)
}

pub(super) fn one_of(values: &[&str]) -> Schema {
    string().with("enum", values)
}

pub(super) fn int32() -> Schema {
    typed("integer").with("format", "int32")
}

pub(super) fn range(minimum: u32, maximum: u32) -> Schema {
    int32().with("minimum", minimum).with("maximum", maximum)
}

pub(super) fn unbounded_list(items: Schema) -> Schema {
    typed("array").with("items", items.0).with("x-kubernetes-list-type", "atomic")
}

pub(super) fn list(max_items: usize, items: Schema) -> Schema {
    unbounded_list(items).with("maxItems", max_items)
}

pub(super) fn set(max_items: usize, items: Schema) -> Schema {
    list(max_items, items).with("x-kubernetes-list-type", "set")
}

/// A list whose items differ in the field `key`.
pub(super) fn keyed_list(max_items: usize, key: &str, items: Schema) -> Schema {
    list(max_items, items).with("x-kubernetes-list-type", "map").with("x-kubernetes-list-map-keys", [key])
}

pub(super) fn map(max_entries: usize, values: Schema) -> Schema {
    object().with("additionalProperties", values.0).with("maxProperties", max_entries)
}

/// A member of a [`tagged_union`].
#[derive(Debug, Clone)]
pub(super) struct Member {
    /// The value of `type` that selects this member.
    pub(super) tag: &'static str,
    pub(super) field: &'static str,
    pub(super) schema: Schema,
}

impl Member {
    pub(super) fn new(tag: &'static str, field: &'static str, schema: Schema) -> Self {
        Self { tag, field, schema }
    }
}

/// An object that has exactly the member that its `type` names.
pub(super) fn tagged_union(members: Vec<Member>) -> Schema {
    let tags: Vec<_> = members.iter().map(|member| member.tag).collect();

    let mut tagged = object().required("type", one_of(&tags));
    for Member { tag, field, schema } in members {
        tagged = tagged.field(field, schema).rule(
            &format!("has(self.{field}) == (self.type == '{tag}')"),
            &format!("{field} is required for type {tag}, and forbidden for other types"),
        );
    }
    tagged
}

impl Schema {
    /// Sets an OpenAPI keyword, such as `format`.
    pub(super) fn with(mut self, keyword: &str, value: impl Into<Value>) -> Self {
        self.0[keyword] = value.into();
        self
    }

    /// Adds an optional field to an object.
    pub(super) fn field(mut self, name: &str, schema: Self) -> Self {
        self.0["properties"][name] = schema.0;
        self
    }

    /// Adds a required field to an object.
    pub(super) fn required(self, name: &str, schema: Self) -> Self {
        self.field(name, schema).push("required", name.into())
    }

    pub(super) fn defaults_to(self, value: impl Into<Value>) -> Self {
        self.with("default", value)
    }

    /// Requires the whole string to match `pattern`, which has no alternation at its top level.
    pub(super) fn matching(self, pattern: &str) -> Self {
        self.with("pattern", format!("^{pattern}$"))
    }

    pub(super) fn at_least_one(self) -> Self {
        self.with("minItems", 1)
    }

    /// Adds a CEL validation rule.
    pub(super) fn rule(self, rule: &str, message: &str) -> Self {
        self.push("x-kubernetes-validations", json!({"rule": rule, "message": message}))
    }

    fn push(mut self, keyword: &str, item: Value) -> Self {
        match &mut self.0[keyword] {
            Value::Array(items) => items.push(item),
            missing => *missing = Value::Array(vec![item]),
        }
        self
    }
}
