use serde_json::json;

use super::*;
use crate::kinds::Kinds;

fn with_defaults(rules: &str, mut value: Value) -> Value {
    DefaultingRules::parse(rules.lines()).apply(&mut value);
    value
}

#[test]
fn defaulting_rules_follow_path_syntax() {
    let rules =
        "a = 1\n{b,c}!.d = \"x\"\nlist[].e ~= 3\nlist[].f.g = {}\ns(type=R).r!.m = \"25%\"\nnever.x = 1";
    assert_eq!(
        with_defaults(
            rules,
            json!({"b": {"d": "y"}, "list": [{"e": 0}, {"e": 4, "f": {}}], "s": {"type": "R"}})
        ),
        json!({
            "a": 1, "b": {"d": "y"}, "c": {"d": "x"}, "list": [{"e": 3}, {"e": 4, "f": {"g": {}}}],
            "s": {"type": "R", "r": {"m": "25%"}},
        })
    );
}

#[test]
fn defaulting_rules_see_results_of_earlier_rules() {
    assert_eq!(with_defaults("a.x = 1\nb = 1\na = {}\na.y = 2", json!({})), json!({"a": {"y": 2}, "b": 1}));
    assert_eq!(with_defaults("(t=).t = \"T\"\n(t=).never = 1", json!({})), json!({"t": "T"}));
}

#[test]
fn defaults_table_has_only_valid_rules_and_kinds() {
    let exists = |name: &str| {
        Kinds::at(Level::LATEST).iter().any(|kind| format!("{}/{}", kind.group, kind.kind) == name)
    };
    for line in kube_api_schema::defaulting_rules(Level::LATEST).flat_map(str::lines) {
        let is_valid = if line.starts_with(' ') {
            expand_braces(line).iter().all(|line| parse_rule(line).is_ok())
        } else {
            line.split_whitespace().all(|name| name == "PodSpec" || exists(name))
        };
        assert!(is_valid, "{line}");
    }
}
