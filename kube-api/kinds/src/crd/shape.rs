//! The shape that a schema gives an object: what nobody knows goes, and defaults come.

use std::fmt::Write;

use kube_api_schema::budget;
use kube_api_schema::budget::Cost;
use kube_api_schema::budget::errors::shortened;
use serde_json::Value;

use super::embedded;
use super::node::Node;

/// What every object has, whatever the schema says.
pub const META: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// More unknown fields than this are not named.
pub(super) const MAX_UNKNOWN: usize = 100;

/// Takes out what the schema does not know, and `null` where it means nothing. Returns where the unknown fields were.
pub fn prune(schema: &Node, object: &mut Value) -> Vec<String> {
    let mut pruning = Pruning::default();
    match object {
        Value::Object(map) if schema.preserves => pruning.known(map, schema, true),
        Value::Object(map) => pruning.object(map, schema, true),
        _ => {}
    }
    nulls(Some(schema), object);
    pruning.unknown.extend(embedded::mend(schema, object));
    pruning.unknown
}

#[derive(Default)]
struct Pruning {
    path: String,
    unknown: Vec<String>,
}

type Map = serde_json::Map<String, Value>;

impl Pruning {
    fn value(&mut self, value: &mut Value, schema: Option<&Node>) {
        match (value, schema) {
            (value, Some(schema)) if schema.preserves => self.preserved(value, schema),
            (Value::Object(map), Some(schema)) => self.object(map, schema, schema.is_embedded),
            (Value::Object(map), None) => {
                map.keys().for_each(|name| self.note(name));
                map.clear();
            }
            (Value::Array(items), schema) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                self.each(items, |pruning, item| pruning.value(item, schema));
            }
            _ => {}
        }
    }

    fn object(&mut self, map: &mut Map, schema: &Node, keeps_meta: bool) {
        map.retain(|name, value| {
            if keeps_meta && META.contains(&name.as_str()) {
                return true;
            }
            let known = schema.child(name);
            match known {
                Some(schema) => self.below(name, |pruning| pruning.value(value, schema)),
                None => self.note(name),
            }
            known.is_some()
        });
    }

    /// Where unknown fields are kept, those are looked into that are known.
    fn preserved(&mut self, value: &mut Value, schema: &Node) {
        match value {
            Value::Object(map) => self.known(map, schema, schema.is_embedded),
            Value::Array(items) => {
                if let Some(schema) = schema.items.as_deref() {
                    self.each(items, |pruning, item| pruning.preserved(item, schema));
                }
            }
            _ => {}
        }
    }

    fn known(&mut self, map: &mut Map, schema: &Node, keeps_meta: bool) {
        for (name, value) in map.iter_mut() {
            if !(keeps_meta && META.contains(&name.as_str()))
                && let Some(schema) = schema.child(name)
            {
                self.below(name, |pruning| pruning.value(value, schema));
            }
        }
    }

    fn each(&mut self, items: &mut [Value], look: impl Fn(&mut Self, &mut Value)) {
        let length = self.path.len();
        for (at, item) in items.iter_mut().enumerate() {
            // Writing into a text does not fail.
            _ = write!(self.path, "[{at}]");
            look(self, item);
            self.path.truncate(length);
        }
    }

    fn below(&mut self, name: &str, look: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
        look(self);
        self.path.truncate(length);
    }

    fn note(&mut self, name: &str) {
        if self.unknown.len() < MAX_UNKNOWN {
            let dot = if self.path.is_empty() { "" } else { "." };
            self.unknown.push(format!("{}{dot}{name}", shortened(&self.path)));
        }
    }
}

/// Takes out each `null` that neither is a value nor gives way to a default.
fn nulls(schema: Option<&Node>, value: &mut Value) {
    match value {
        Value::Object(map) => map.retain(|name, value| {
            let schema = schema.and_then(|schema| schema.child(name)).flatten();
            let says_nothing = schema.is_some_and(|schema| !schema.is_nullable && schema.default.is_none());
            let stays = !(value.is_null() && says_nothing);
            if stays {
                nulls(schema, value);
            }
            stays
        }),
        Value::Array(items) => {
            let schema = schema.and_then(|schema| schema.items.as_deref());
            items.iter_mut().for_each(|item| nulls(schema, item));
        }
        _ => {}
    }
}

/// Writes defaults where nothing is, or a `null` that is no value. Defaults within defaults multiply, also when a stored object is read
/// after its CRD has changed, so this stops at a budget.
pub fn default(schema: &Node, value: &mut Value) {
    budget::at_most(|| _ = fill(schema, value));
}

/// `None`: the budget is spent.
fn fill(schema: &Node, value: &mut Value) -> Option<()> {
    if let Some(default) = schema.default.as_ref().filter(|_| value.is_null() && !schema.is_nullable) {
        *value = budget::spend(Cost::of(default)).then(|| default.clone())?;
    }
    match (value, schema.items.as_deref()) {
        (Value::Object(map), _) => {
            for (name, schema) in &schema.properties {
                if let Some(default) = schema.default.as_ref().filter(|_| !map.contains_key(name)) {
                    budget::spend(Cost::field(map, name, default)).then_some(())?;
                    map.insert(name.clone(), default.clone());
                }
            }
            let mut known = map.iter_mut().filter_map(|(name, value)| Some((schema.child(name)??, value)));
            known.try_for_each(|(schema, value)| fill(schema, value))
        }
        (Value::Array(items), Some(schema)) => items.iter_mut().try_for_each(|item| fill(schema, item)),
        _ => Some(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(schema: Value, given: Value, expected: Value, unknown: &[&str]) {
        let (schema, mut object) = (Node::parse(&schema), given);
        assert_eq!(prune(&schema, &mut object), unknown);
        default(&schema, &mut object);
        assert_eq!(object, expected);
        assert_eq!(prune(&schema, &mut object), Vec::<String>::new(), "a second time");
    }

    #[test]
    fn what_nobody_knows_goes() {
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
    fn defaults_come_where_nothing_is() {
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
