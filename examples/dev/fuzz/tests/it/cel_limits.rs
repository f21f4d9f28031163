//! CEL expressions that try to get around the limits on cost and depth.

use fuzz::within_memory;
use kube_api_cel::{Environment, MAX_COST, Scope, Type, Value};
use serde_json::{Value as Json, json};

/// Evaluates an expression, with `data` of the type `schema` as `self`.
fn evaluate_with(text: &str, schema: &Json, data: &Json) -> Result<Json, String> {
    let ty = Type::of_schema(schema, false).unwrap();
    let environment = Environment::new()
        .lenient()
        .with("self", ty.clone())
        .with("authorizer", Type::authorizer())
        .with_patches();
    let program = environment.compile(text).map_err(|error| error.message().to_owned())?;

    let mut scope = Scope::new(&environment, vec![Value::typed(data, &ty), Value::authorizer()]);
    scope.evaluate(&program, &mut (MAX_COST / 20)).map_err(|error| error.to_string())?.to_json()
}

/// Evaluates an expression, with a long string as `self`.
fn evaluate(text: &str) -> Result<Json, String> {
    evaluate_with(text, &json!({"type": "string"}), &json!("a".repeat(50_000)))
}

fn fails_with(result: Result<Json, String>, cause: &str) -> bool {
    result.is_err_and(|error| error.contains(cause))
}

#[test]
fn cel_sorts_lists_with_nan() {
    for length in 20..60 {
        let text =
            format!("lists.range({length}).map(i, i % 3 == 0 ? 0.0 / 0.0 : double(i * 7 % 11)).sort()");
        assert_eq!(evaluate(&format!("{text}.filter(x, x == x).isSorted()")), Ok(json!(true)));
    }
}

#[test]
fn cel_types_do_not_grow_exponentially() {
    let text = format!("[1]{} + 1", ".map(a, {a: a})".repeat(18));
    assert!(within_memory(1 << 20, || evaluate(&text)).is_err());
}

#[test]
fn cel_values_do_not_nest_without_limit() {
    let wrap = format!(".map(a, {}a{})", "[".repeat(30), "]".repeat(30));
    assert!(evaluate(&format!("[1]{}", wrap.repeat(4))).is_ok());
    assert!(fails_with(evaluate(&format!("[1]{}", wrap.repeat(100))), "recursion limit"));

    let mut environment = Environment::new().lenient();
    environment.define("v", "[1]").unwrap();
    assert!((0..300).all(|_| environment.define("v", "variables.v.map(a, a)").is_ok()));
    assert!((0..300).any(|_| environment.define("v", "optional.of(variables.v)").is_err()));
}

#[test]
fn cel_shared_values_do_not_expand_into_json() {
    for double in ["[a, a]", "{'x': a, 'y': a}", "Object{x: a, y: a}"] {
        let text = format!("[self]{}", format!(".map(a, {double})").repeat(11));
        assert!(fails_with(within_memory(1 << 20, || evaluate(&text)), "too large"), "{double}");
    }
}

#[test]
fn cel_charges_for_every_use_of_large_value() {
    let mut cases = vec![
        ("authorizer.group(self)", "v.resource('a')"),
        ("semver('1.0.0-' + self)", "v.compareTo(v)"),
        ("self", "v < v"),
        ("self", "{}[v] || true"),
    ];
    cases.retain(|(value, step)| {
        let text = format!("cel.bind(v, {value}, lists.range(200).map(i, {step}).size())");
        !fails_with(evaluate(&text), "cost limit")
    });
    assert_eq!(cases, []);
}

#[test]
fn cel_charges_for_decoding_bytes() {
    let schema = json!({"type": "array", "items": {"type": "string", "format": "byte"}});
    let data = json!(["a".repeat(50_000)]);
    let mut steps = vec!["self[0]", "self.first()", "self + []", "self.map(b, b)"];
    steps.retain(|step| {
        // The range takes most of the budget, so that few slow decodings use up the rest.
        let text = format!("lists.range(40000).size() + lists.range(30).map(i, {step}).size()");
        !fails_with(evaluate_with(&text, &schema, &data), "cost limit")
    });
    assert!(steps.is_empty(), "{steps:?}");
}

#[test]
fn cel_compares_sets_in_linear_work() {
    let item = json!({"type": "array", "items": {"type": "integer"}});
    let schema = json!({"type": "array", "x-kubernetes-list-type": "set", "items": item});
    let data = (0..1000).map(|index| json!([index])).collect();
    let text =
        "[self == self.reverse(), self == self.map(a, [a[0] + 1]), self == dyn(self.map(a, [double(a[0])]))]";
    assert_eq!(
        within_memory(1 << 20, || evaluate_with(text, &schema, &data)),
        Ok(json!([true, false, true]))
    );
}

#[test]
fn cel_compares_map_sizes_before_entries() {
    let schema = json!({"type": "object", "additionalProperties": {"type": "integer"}});
    let data = (0..1000).map(|index| (index.to_string(), index)).collect();
    let text = "self in lists.range(1000).map(i, {})";
    assert_eq!(within_memory(1 << 20, || evaluate_with(text, &schema, &data)), Ok(json!(false)));
}

#[test]
fn cel_expression_length_is_limited() {
    assert!(fails_with(evaluate(&format!("{}1", " ".repeat(100_000))), "size exceeds limit"));
}
