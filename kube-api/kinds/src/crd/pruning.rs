//! Prunes unknown fields from custom resources and applies the schema's defaults.

use std::fmt::Write;

use kube_api_schema::budget;
use kube_api_schema::budget::MemoryCost;
use kube_api_schema::budget::errors::truncate_path;
use serde_json::Value;

use super::embedded;
use super::structural_schema::StructuralSchema;

/// The fields that every resource has, regardless of its schema.
pub const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// The maximum number of unknown fields reported.
pub(super) const MAX_UNKNOWN_FIELDS: usize = 100;

/// Removes unknown fields, and `null` values of non-nullable fields without a default. Returns the paths of
/// the unknown fields.
pub fn prune(schema: &StructuralSchema, object: &mut Value) -> Vec<String> {
    let mut pruner = UnknownFieldPruner::default();
    if let Value::Object(map) = object {
        // The root is a resource, whether or not its schema says so.
        let is_resource = true;
        if schema.preserves_unknown_fields {
            pruner.prune_declared_fields(map, schema, is_resource);
        } else {
            pruner.prune_object(map, schema, is_resource);
        }
    }

    prune_nulls(Some(schema), object);
    pruner.unknown.extend(embedded::coerce_metadata(schema, object));
    pruner.unknown
}

/// Removes unknown fields and records their paths.
#[derive(Default)]
struct UnknownFieldPruner {
    /// The path of the current value. One buffer is reused, so that known fields cost no allocation.
    path: String,
    unknown: Vec<String>,
}

type JsonMap = serde_json::Map<String, Value>;

impl UnknownFieldPruner {
    fn prune_value(&mut self, value: &mut Value, schema: Option<&StructuralSchema>) {
        match (value, schema) {
            (value, Some(schema)) if schema.preserves_unknown_fields => {
                self.prune_preserving_unknown(value, schema)
            }
            (Value::Object(map), Some(schema)) => self.prune_object(map, schema, schema.is_embedded),
            (Value::Object(map), None) => {
                for name in map.keys() {
                    self.record_unknown(name);
                }
                map.clear();
            }
            (Value::Array(items), schema) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                self.for_each_item(items, |pruner, item| pruner.prune_value(item, schema));
            }
            _ => {}
        }
    }

    fn prune_object(&mut self, map: &mut JsonMap, schema: &StructuralSchema, is_resource: bool) {
        map.retain(|name, value| {
            if is_resource && META_FIELDS.contains(&name.as_str()) {
                return true;
            }

            let field_schema = schema.field_schema(name);
            if field_schema.is_none() && !schema.has_additional_properties() {
                self.record_unknown(name);
                return false;
            }

            self.with_field(name, |pruner| pruner.prune_value(value, field_schema));
            true
        });
    }

    /// Under `x-kubernetes-preserve-unknown-fields`, keeps unknown fields but still prunes inside the
    /// declared fields.
    fn prune_preserving_unknown(&mut self, value: &mut Value, schema: &StructuralSchema) {
        match value {
            Value::Object(map) => self.prune_declared_fields(map, schema, schema.is_embedded),
            Value::Array(items) => {
                if let Some(schema) = schema.items.as_deref() {
                    self.for_each_item(items, |pruner, item| pruner.prune_preserving_unknown(item, schema));
                }
            }
            _ => {}
        }
    }

    fn prune_declared_fields(&mut self, map: &mut JsonMap, schema: &StructuralSchema, is_resource: bool) {
        for (name, value) in map.iter_mut() {
            if is_resource && META_FIELDS.contains(&name.as_str()) {
                continue;
            }

            let field_schema = schema.field_schema(name);
            if field_schema.is_some() || schema.has_additional_properties() {
                self.with_field(name, |pruner| pruner.prune_value(value, field_schema));
            }
        }
    }

    fn for_each_item(&mut self, items: &mut [Value], visit: impl Fn(&mut Self, &mut Value)) {
        let length = self.path.len();
        for (at, item) in items.iter_mut().enumerate() {
            // Writing to a `String` cannot fail.
            _ = write!(self.path, "[{at}]");
            visit(self, item);
            self.path.truncate(length);
        }
    }

    fn with_field(&mut self, name: &str, visit: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
        visit(self);
        self.path.truncate(length);
    }

    fn record_unknown(&mut self, name: &str) {
        if self.unknown.len() < MAX_UNKNOWN_FIELDS {
            let dot = if self.path.is_empty() { "" } else { "." };
            self.unknown.push(format!("{}{dot}{name}", truncate_path(&self.path)));
        }
    }
}

/// Removes each `null` field that is neither nullable nor has a default.
fn prune_nulls(schema: Option<&StructuralSchema>, value: &mut Value) {
    match value {
        Value::Object(map) => map.retain(|name, value| {
            let schema = schema.and_then(|schema| schema.field_schema(name));
            let drops_null = schema.is_some_and(|schema| !schema.is_nullable && schema.default.is_none());
            if value.is_null() && drops_null {
                return false;
            }

            prune_nulls(schema, value);
            true
        }),
        Value::Array(items) => {
            let schema = schema.and_then(|schema| schema.items.as_deref());
            for item in items {
                prune_nulls(schema, item);
            }
        }
        _ => {}
    }
}

/// Applies the schema's defaults to absent fields and non-nullable `null` values. Nested defaults can
/// multiply, even when a stored object is read after its CRD has changed, so defaulting stops at a size
/// budget.
pub fn apply_defaults(schema: &StructuralSchema, value: &mut Value) {
    budget::with_current_or_default_budget(|| {
        // The error only ends the recursion. The value keeps the defaults that fitted into the budget.
        _ = apply_defaults_recursively(schema, value);
    });
}

/// The memory budget does not allow another default.
struct BudgetExhausted;

fn spend(cost: MemoryCost) -> Result<(), BudgetExhausted> {
    budget::spend(cost).ok_or(BudgetExhausted)
}

fn apply_defaults_recursively(schema: &StructuralSchema, value: &mut Value) -> Result<(), BudgetExhausted> {
    if let Some(default) = &schema.default
        && value.is_null()
        && !schema.is_nullable
    {
        spend(MemoryCost::of(default))?;
        *value = default.clone();
    }

    match (value, schema.items.as_deref()) {
        (Value::Object(map), _) => {
            // Absent fields come first, so that the defaults nested in their defaults apply too.
            for (name, property) in &schema.properties {
                if let Some(default) = &property.default
                    && !map.contains_key(name)
                {
                    spend(MemoryCost::field(map, name, default))?;
                    map.insert(name.clone(), default.clone());
                }
            }

            for (name, field) in map {
                if let Some(field_schema) = schema.field_schema(name) {
                    apply_defaults_recursively(field_schema, field)?;
                }
            }
        }
        (Value::Array(items), Some(item_schema)) => {
            for item in items {
                apply_defaults_recursively(item_schema, item)?;
            }
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(schema: Value, given: Value, expected: Value, unknown: &[&str]) {
        let schema = StructuralSchema::parse(&schema);
        let mut object = given;
        assert_eq!(prune(&schema, &mut object), unknown);
        apply_defaults(&schema, &mut object);
        assert_eq!(object, expected);
        assert_eq!(prune(&schema, &mut object), Vec::<String>::new(), "a second time");
    }

    #[test]
    fn pruning_removes_unknown_fields() {
        let schema = json!({"type": "object", "properties": {
            "spec": {"type": "object", "properties": {"a": {"type": "string"}, "open": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": true,
                "properties": {"known": {"type": "object", "properties": {"x": {"type": "integer"}}}},
            }}},
            "labels": {"type": "object", "additionalProperties": {"type": "object", "properties": {"v": {"type": "string"}}}},
            "list": {"type": "array", "items": {"type": "object", "properties": {"n": {"type": "string"}}}},
        }});
        check(
            schema,
            json!({
                "apiVersion": "v", "kind": "k", "metadata": {"name": "m"}, "other": 1,
                "spec": {"a": "1", "b": {"c": 1}, "open": {"any": {"thing": 1}, "known": {"x": 1, "y": 2}}},
                "labels": {"one": {"v": "1", "w": "2"}}, "list": [{"n": "1"}, {"m": "2"}],
            }),
            json!({
                "apiVersion": "v", "kind": "k", "metadata": {"name": "m"},
                "spec": {"a": "1", "open": {"any": {"thing": 1}, "known": {"x": 1}}},
                "labels": {"one": {"v": "1"}}, "list": [{"n": "1"}, {}],
            }),
            &["labels.one.w", "list[1].m", "other", "spec.b", "spec.open.known.y"],
        );
    }

    #[test]
    fn defaulting_fills_absent_and_null_fields() {
        let schema = json!({"type": "object", "properties": {
            "spec": {"type": "object", "default": {}, "properties": {
                "size": {"type": "integer", "default": 3},
                "name": {"type": "string", "nullable": true, "default": "n"},
                "plain": {"type": "string"},
            }},
            "list": {"type": "array", "items": {"type": "object", "properties": {"p": {"type": "string", "default": "TCP"}}}},
        }});
        check(schema.clone(), json!({}), json!({"spec": {"size": 3, "name": "n"}}), &[]);
        check(
            schema,
            json!({"spec": {"size": null, "name": null, "plain": null}, "list": [{}, {"p": "UDP"}]}),
            json!({"spec": {"size": 3, "name": null}, "list": [{"p": "TCP"}, {"p": "UDP"}]}),
            &[],
        );
    }
}
