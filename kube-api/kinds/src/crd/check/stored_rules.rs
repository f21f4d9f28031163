//! Lets a CRD keep the CEL rules that an earlier release accepted, in any of its versions.

use std::collections::HashSet;

use kube_api_schema::object::text;
use serde_json::Value;

use super::schema::visit_schemas;
use crate::crd::definition::{items, versions};
use crate::rules::{self, RuleOrigin};

const RULES: &str = "x-kubernetes-validations";

/// Whether `new` is valid if the rules that it shares with `old` only have to compile as stored ones.
pub(crate) fn is_valid_with_stored_rules(new: &Value, old: &Value) -> bool {
    // Only the rules of a schema that would be refused as a new one need the exemption.
    let mut stored = HashSet::new();
    for schema in schemas(old).filter(|schema| !compiles(schema, RuleOrigin::New)) {
        visit_schemas(schema, &mut |schema| {
            stored.extend(items(schema, &format!("/{RULES}")).iter().map(RuleExpressions::of))
        });
    }
    if stored.is_empty() {
        return false;
    }

    // The stored rules must still compile, since the update may change the types that they refer to.
    let mut rest = new.clone();
    remove_rules(&mut rest, &stored);
    super::validate(&rest).is_empty() && schemas(new).all(|schema| compiles(schema, RuleOrigin::Stored))
}

/// The CEL expressions of a validation rule, which identify it across updates.
#[derive(PartialEq, Eq, Hash)]
struct RuleExpressions {
    rule: String,
    message: String,
}

impl RuleExpressions {
    fn of(rule: &Value) -> Self {
        Self { rule: text(rule, "/rule").to_owned(), message: text(rule, "/messageExpression").to_owned() }
    }
}

fn schemas(crd: &Value) -> impl Iterator<Item = &Value> {
    versions(crd).iter().filter_map(|version| version.pointer("/schema/openAPIV3Schema"))
}

fn compiles(schema: &Value, origin: RuleOrigin) -> bool {
    let (_, errors) = rules::compile(schema, "", origin);
    errors.is_empty()
}

fn remove_rules(value: &mut Value, stored: &HashSet<RuleExpressions>) {
    if let Some(Value::Array(rules)) = value.get_mut(RULES) {
        rules.retain(|rule| !stored.contains(&RuleExpressions::of(rule)));
    }

    match value {
        Value::Object(fields) => {
            for field in fields.values_mut() {
                remove_rules(field, stored);
            }
        }
        Value::Array(items) => {
            for item in items {
                remove_rules(item, stored);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds::Kinds;

    fn crd(versions: &[(&str, &str)], number: &str) -> serde_json::Value {
        let version = |(name, rule): &(&str, &str)| {
            let schema = json!({"type": "object", "description": name, "properties": {"n": {"type": number}},
                "x-kubernetes-validations": [{"rule": rule}]});
            json!({"name": name, "served": true, "storage": *name == "v1", "schema": {"openAPIV3Schema": schema}})
        };
        let mut crd = json!({"metadata": {"name": "as.example.com", "resourceVersion": "1"}, "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"kind": "A", "plural": "as"},
            "versions": Vec::from_iter(versions.iter().map(version)),
        }});
        super::super::default(&mut crd);
        super::super::record_stored_version(&mut crd);
        crd
    }

    #[test]
    fn stored_cel_rule_may_stay_and_spread_but_not_change() {
        let kind = Kinds::builtin().find("apiextensions.k8s.io", "v1", "customresourcedefinitions").unwrap();
        let lenient = "cel.bind(n, self.n, n > 0)";
        let old = crd(&[("v1", lenient)], "integer");
        assert!(!kind.validate(&old).is_empty());

        for (new, is_valid) in [
            (old.clone(), true),
            (crd(&[("v1", lenient), ("v2", lenient)], "integer"), true),
            (crd(&[("v1", lenient), ("v2", "cel.bind(n, self.n, n > 1)")], "integer"), false),
            (crd(&[("v1", lenient), ("v2", lenient)], "string"), false),
        ] {
            assert_eq!(kind.validate_update(&new, &old).is_empty(), is_valid, "{new}");
        }
    }
}
