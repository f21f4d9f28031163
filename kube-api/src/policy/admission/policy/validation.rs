//! What a validating policy says about data: a function of both.

use kube_api_cel::{Environment, Type, Value as Cel};
use kube_api_schema::object::text;
use serde_json::Value;

use super::super::expression::{Compiled, Evaluation, Stop, compile};

/// The longest message that an expression may make, in bytes, and the longest annotation.
const MAX_MESSAGE: usize = 5 * 1024;
const MAX_ANNOTATION: usize = 10 * 1024;

/// The rules of a policy.
#[derive(Debug)]
pub(in crate::policy::admission) struct Validations {
    rules: Vec<Rule>,
    /// Key, expression.
    annotations: Vec<(String, String, Compiled)>,
}

#[derive(Debug)]
struct Rule {
    text: String,
    program: Compiled,
    message: String,
    message_program: Option<(String, Compiled)>,
    reason: String,
}

/// Something that a policy objects to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Objection {
    /// The place of the rule.
    pub(super) rule: usize,
    pub(super) message: String,
    /// As in a `Status`; empty for `Invalid`.
    pub(super) reason: String,
    /// What metrics call its cause, if that is no rule but one that could not be evaluated.
    pub(super) error: Option<&'static str>,
}

impl Objection {
    /// Something has no value.
    pub(super) fn failed(rule: usize, message: String) -> Self {
        let error = match message.as_str() {
            text if text.starts_with("compilation error") => "compile_error",
            text if text.contains("running out of cost budget") => "out_of_budget",
            _ => "invalid_error",
        };
        Self { rule, message, reason: String::new(), error: Some(error) }
    }
}

fn list<'v>(spec: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> {
    spec.get(key).and_then(Value::as_array).into_iter().flatten()
}

impl Validations {
    pub(super) fn new(spec: &Value, environment: &Environment) -> Self {
        let rule = |rule: &Value| {
            let expression = text(rule, "/expression").to_owned();
            let message = text(rule, "/messageExpression");
            Rule {
                program: compile(environment, &expression, "bool", Type::is_bool),
                text: expression,
                message: text(rule, "/message").trim().to_owned(),
                message_program: (!message.is_empty())
                    .then(|| (message.to_owned(), compile(environment, message, "string", Type::is_text))),
                reason: text(rule, "/reason").to_owned(),
            }
        };
        let annotation = |annotation: &Value| {
            let expression = text(annotation, "/valueExpression").to_owned();
            // A text or null.
            let program = compile(environment, &expression, "string", |_| true);
            (text(annotation, "/key").to_owned(), expression, program)
        };
        Self {
            rules: list(spec, "validations").map(rule).collect(),
            annotations: list(spec, "auditAnnotations").map(annotation).collect(),
        }
    }

    /// What the rules object to, and which ones have no value.
    pub(super) fn objections(&self, run: &mut Evaluation<'_>) -> Result<Vec<Objection>, Stop> {
        let mut found = Vec::new();
        for (place, rule) in self.rules.iter().enumerate() {
            found.push(match run.value(&rule.text, &rule.program)? {
                Ok(Cel::Bool(true)) => continue,
                Ok(_) => {
                    let (message, reason) = (rule.message(run)?, rule.reason.clone());
                    Objection { rule: place, message, reason, error: None }
                }
                Err(error) => Objection::failed(place, error),
            });
        }
        Ok(found)
    }

    /// Keys and values for the audit event. `strict`: one that has no value is an error.
    pub(super) fn annotations(
        &self,
        run: &mut Evaluation<'_>,
        strict: bool,
    ) -> Result<Result<Vec<(String, String)>, String>, Stop> {
        let mut found = Vec::new();
        for (key, expression, program) in &self.annotations {
            match run.value(expression, program)? {
                Ok(Cel::Null) => {}
                Ok(Cel::Text(value)) if value.trim().is_empty() => {}
                Ok(Cel::Text(value)) => {
                    let value = value.trim().to_owned();
                    let end = value.floor_char_boundary(MAX_ANNOTATION);
                    found.push((key.clone(), value[..end].to_owned()));
                }
                Ok(other) => {
                    let rule = "Return type must be either string or null.";
                    let kind = other.type_name();
                    return Ok(Err(format!(
                        "valueExpression '{expression}' resulted in unsupported return type: {kind}. {rule}"
                    )));
                }
                Err(error) if strict => return Ok(Err(error)),
                Err(_) => {}
            }
        }
        Ok(Ok(found))
    }
}

impl Rule {
    /// What the author of the write reads.
    fn message(&self, run: &mut Evaluation<'_>) -> Result<String, Stop> {
        if let Some((text, program)) = &self.message_program {
            match run.value(text, program) {
                Ok(Ok(Cel::Text(message))) => {
                    let message = message.trim();
                    if !message.is_empty() && message.len() <= MAX_MESSAGE && !message.contains('\n') {
                        return Ok(message.to_owned());
                    }
                }
                Err(Stop::Budget(error)) => return Ok(format!("failed messageExpression: {error}")),
                Err(stop) => return Err(stop),
                Ok(_) => {}
            }
        }
        if !self.message.is_empty() {
            return Ok(self.message.clone());
        }
        Ok(format!("failed expression: {}", self.text.trim()))
    }
}
