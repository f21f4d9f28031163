use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value};
use serde_json::{Value as Json, json};

use crate::Target;
use crate::target::split_seeds;

/// CEL compiles and evaluates within its budget, and a quoted string evaluates to itself.
pub const CEL: Target = Target {
    name: "cel",
    check,
    seeds: || split_seeds(include_str!("../../seeds/cel.txt"), "\n"),
    max_memory: 256 << 20,
};

/// A hundredth of the real budget, so that costly expressions do not slow the search.
const BUDGET: u64 = 10_000;

static OBJECT: LazyLock<Json> = LazyLock::new(
    || json!({"name": "größe", "raw": "aGk=", "tags": ["b", "a"], "any": {"n": 3, "l": [1.5, null]}}),
);

static TYPE: LazyLock<Type> = LazyLock::new(|| {
    let schema = json!({"type": "object", "properties": {
        "name": {"type": "string"},
        "raw": {"type": "string", "format": "byte"},
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
    }});
    Type::of_schema(&schema, false).expect("the schema has a type")
});

fn check(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    if let Ok(Json::String(quoted)) = evaluate("strings.quote(data)", &json!(text)) {
        assert_eq!(evaluate(&quoted, &Json::Null), Ok(json!(text)));
    }
    evaluate(&text, &OBJECT).is_ok()
}

fn evaluate(text: &str, data: &Json) -> Result<Json, String> {
    let environment = Environment::new()
        .lenient()
        .with("self", TYPE.clone())
        .with("data", Type::dynamic())
        .with("authorizer", Type::authorizer())
        .with_patches();
    // An expression with type errors is evaluated too, as it is by callers that only parse.
    let checked = environment.compile(text).map_err(|error| error.to_string());
    let program = checked.or_else(|message| environment.parse(text).map_err(|_| message))?;

    let values = vec![Value::typed(&OBJECT, &TYPE), Value::json(data), Value::authorizer()];
    let result = Scope::new(&environment, values).evaluate(&program, &mut BUDGET.clone());
    result.map_err(|error| error.to_string())?.to_json()
}
