use std::borrow::Cow;

use serde_json::json;

use super::*;

#[test]
fn label_selector_matches_like_upstream() {
    let labels = json!({"app": "web", "tier": "front", "n": "5"});
    let cases = [
        ("", true),
        ("app=web", true),
        ("app==web,tier!=back", true),
        ("app in (web,db)", true),
        ("app notin (web)", false),
        ("missing notin (a)", true),
        ("app", true),
        ("!app", false),
        ("!missing", true),
        ("n>4,n<6", true),
        ("n>5", false),
        ("in=x", false),
        ("missing=", false),
        ("app in (,web)", true),
        ("app==web,tier in (front,b)", true),
        ("tier notin (a,front)", false),
        ("tier  in(front)", true),
        ("app,!old", true),
        ("app!=web", false),
    ];
    for (text, expected) in cases {
        assert_eq!(LabelSelector::parse(text).unwrap().matches_object(&labels), expected, "{text}");
    }
}

#[test]
fn label_selector_parse_errors_match_upstream() {
    let cases = [
        ("=a", "found '=', expected: !, identifier, or 'end of string'"),
        ("a=b,", "found '', expected: identifier after ','"),
        ("a b", "unable to parse requirement: found 'b', expected: in, notin, =, ==, !=, gt, lt"),
        ("app ~ web", "unable to parse requirement: found '~', expected: in, notin, =, ==, !=, gt, lt"),
        ("a in b", "unable to parse requirement: found 'b' expected: '('"),
        ("a=b c", "found 'c', expected: ',' or 'end of string'"),
        (
            "n>x",
            "unable to parse requirement: values[0]: Invalid value: \"x\": for 'Gt', 'Lt' operators, the value must be an integer",
        ),
    ];
    for (text, error) in cases {
        assert_eq!(LabelSelector::parse(text).unwrap_err().to_string(), error, "{text}");
    }
}

#[test]
fn label_selector_round_trips_through_display() {
    for text in ["a=b", "a in (b,c),!d", "e", "f!=g", "h notin (i,j)"] {
        assert_eq!(LabelSelector::parse(text).unwrap().to_string(), text);
    }
}

#[test]
fn label_selector_converts_from_object() {
    let object = json!({"matchLabels": {"a": "b"}, "matchExpressions": [{"key": "c", "operator": "Exists"}]});
    let selector = LabelSelector::from_object(&object).unwrap();
    assert_eq!(selector.to_string(), "a=b,c");
    let object = json!({"matchExpressions": [{"key": "c", "operator": "Is"}]});
    let error = LabelSelector::from_object(&object).unwrap_err();
    assert_eq!(error.to_string(), "\"Is\" is not a valid label selector operator");
}

#[test]
fn label_selector_error_length_is_bounded() {
    let values: Vec<String> = (0..1000).map(|i| format!("-{i}")).collect();
    let object =
        json!({"matchExpressions": [{"key": "k".repeat(10_000), "operator": "In", "values": values}]});
    assert!(LabelSelector::from_object(&object).unwrap_err().to_string().len() < 100_000);
}

#[test]
fn field_selector_matches_strings_and_reports_parse_errors() {
    let lookup = |field: &str| Cow::Borrowed(if field == "a.b" { "x,y" } else { "" });
    for (text, expected) in [("a.b=x\\,y", true), ("a.b!=z,c==", true), ("c!=", false)] {
        assert_eq!(FieldSelector::parse(text).unwrap().matches(lookup), expected, "{text}");
    }
    let error = FieldSelector::parse("a").unwrap_err();
    assert_eq!(error.to_string(), "invalid selector: 'a'; can't understand 'a'");
}
