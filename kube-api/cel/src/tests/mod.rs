mod checked;
mod data;
mod libraries;

use serde_json::json;

use super::*;

/// Evaluates an expression and returns `true`, `false`, the type name of any other result, or the error message.
fn eval_to_string(expression: &str) -> String {
    let environment = Environment::new().lenient().with("data", Type::dynamic());
    let program = match environment.parse(expression) {
        Ok(program) => program,
        Err(error) => return format!("compilation failed: {}", error.message()),
    };
    let data = json!({"name": "a"});
    match Scope::new(&environment, vec![Value::json(&data)]).evaluate(&program, &mut MAX_COST.clone()) {
        Ok(Value::Bool(result)) => result.to_string(),
        Ok(other) => other.type_name().to_owned(),
        Err(failure) => failure.to_string(),
    }
}

fn check(cases: &[(&str, &str)]) {
    for (expression, expected) in cases {
        assert_eq!(eval_to_string(expression), *expected, "{expression}");
    }
}
