use serde_json::json;

use super::*;
use crate::kinds::Kinds;

fn filled(rules: &str, mut value: Value) -> Value {
    Defaults::parse(rules.lines()).apply(&mut value);
    value
}

#[test]
fn rules_reach_where_they_say() {
    let rules =
        "a = 1\n{b,c}!.d = \"x\"\nlist[].e ~= 3\nlist[].f.g = {}\ns(type=R).r!.m = \"25%\"\nnever.x = 1";
    assert_eq!(
        filled(rules, json!({"b": {"d": "y"}, "list": [{"e": 0}, {"e": 4, "f": {}}], "s": {"type": "R"}})),
        json!({
            "a": 1, "b": {"d": "y"}, "c": {"d": "x"}, "list": [{"e": 3}, {"e": 4, "f": {"g": {}}}],
            "s": {"type": "R", "r": {"m": "25%"}},
        })
    );
}

#[test]
fn a_rule_sees_what_those_before_it_have_done() {
    assert_eq!(filled("a.x = 1\nb = 1\na = {}\na.y = 2", json!({})), json!({"a": {"y": 2}, "b": 1}));
    assert_eq!(filled("(t=).t = \"T\"\n(t=).never = 1", json!({})), json!({"t": "T"}));
}

#[test]
fn every_line_of_the_table_is_a_rule_or_names_kinds() {
    let exists = |name: &str| {
        Kinds::at(Level::LATEST).iter().any(|kind| format!("{}/{}", kind.group, kind.kind) == name)
    };
    for line in Level::LATEST.defaults().flat_map(str::lines) {
        let is_right = match line.starts_with(' ') {
            true => expand(line).iter().all(|line| rule(line).is_some()),
            false => line.split_whitespace().all(|name| name == "PodSpec" || exists(name)),
        };
        assert!(is_right, "{line}");
    }
}
