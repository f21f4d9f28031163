//! One rule.

use kube_api_cel::{Environment, Program, Type};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::Variables;
use super::path::field_path;

/// See the module.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) text: String,
    pub(super) program: Program,
    /// Whether it is about a change.
    pub(super) compares: bool,
    /// Whether it is evaluated although there is no old value.
    pub(super) optional: bool,
    pub(super) message: String,
    pub(super) message_program: Option<Program>,
    pub(super) reason: String,
    /// The field that is to blame, below the one that has the rule.
    pub(super) field: String,
}

const FIELDS: [&str; 6] = ["rule", "message", "messageExpression", "reason", "fieldPath", "optionalOldSelf"];
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

impl Variables {
    pub(super) fn new(of: Type) -> Self {
        let plain = Environment::new().with("self", of.clone());
        let optional = plain.clone().with("oldSelf", Type::optional(of.clone()));
        Self { plain: plain.with("oldSelf", of.clone()), optional, of }
    }

    pub(super) fn of(&self, optional: bool) -> &Environment {
        if optional { &self.optional } else { &self.plain }
    }
}

impl Rule {
    /// Compiles a rule of a schema; `at` is where it stands.
    pub(super) fn new(
        rule: &Value,
        schema: &Value,
        variables: &Variables,
        at: &str,
    ) -> Result<Self, Vec<FieldError>> {
        let wrong = shape(rule, schema, at);
        if !wrong.is_empty() {
            return Err(wrong);
        }
        let refused = |field: &str, detail: String| {
            vec![FieldError::invalid_struct(format!("{at}.{field}"), &FIELDS, rule, &detail)]
        };
        let optional = rule.get("optionalOldSelf").is_some_and(|optional| *optional == true);
        let (environment, expression) = (variables.of(optional), text(rule, "/rule"));
        let program = environment.compile(expression);
        let program = program.map_err(|error| refused("rule", format!("compilation failed: {error}")))?;
        if !program.result().is_bool() && !program.result().is_dynamic() {
            return Err(refused("rule", "cel expression must evaluate to a bool".to_owned()));
        }
        let compares = program.uses("oldSelf");
        if !compares && rule.get("optionalOldSelf").is_some() {
            let detail = "may not be set if oldSelf is not used in rule";
            return Err(vec![FieldError::invalid(format!("{at}.optionalOldSelf"), optional, detail)]);
        }
        let message = text(rule, "/messageExpression");
        let message_program = match message {
            "" => None,
            message => Some(message_of(environment, message).map_err(|e| refused("messageExpression", e))?),
        };
        Ok(Self {
            text: expression.trim().to_owned(),
            program,
            compares,
            optional,
            message: text(rule, "/message").trim().to_owned(),
            message_program,
            reason: text(rule, "/reason").to_owned(),
            field: field_path(text(rule, "/fieldPath"), schema).unwrap_or_default(),
        })
    }

    /// How messages name it.
    pub(super) fn name(&self) -> &str {
        if self.message.is_empty() { &self.text } else { &self.message }
    }
}

fn message_of(environment: &Environment, text: &str) -> Result<Program, String> {
    let program = environment.compile(text);
    let program = program.map_err(|error| format!("messageExpression compilation failed: {error}"))?;
    if program.result().is_text() || program.result().is_dynamic() {
        Ok(program)
    } else {
        Err("messageExpression must evaluate to a string".to_owned())
    }
}

/// What is wrong with a rule whatever its expressions say.
fn shape(rule: &Value, schema: &Value, at: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (expression, message) = (text(rule, "/rule").trim(), text(rule, "/message"));
    let lines = |text: &str| text.contains(['\n', '\r']);
    if expression.is_empty() {
        errors.push(FieldError::required(format!("{at}.rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(format!("{at}.message"), message, "must be non-empty if specified"));
    } else if lines(message.trim()) {
        errors.push(FieldError::invalid(format!("{at}.message"), message, "must not contain line breaks"));
    } else if lines(expression) && message.is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(FieldError::required(format!("{at}.message"), detail));
    }
    let reason = text(rule, "/reason");
    if !reason.is_empty() && !REASONS.contains(&reason) {
        errors.push(FieldError::not_supported(format!("{at}.reason"), reason, &REASONS));
    }
    let field = text(rule, "/fieldPath");
    if !field.is_empty() && field_path(field, schema).is_none() {
        errors.push(FieldError::invalid(format!("{at}.fieldPath"), field, "must be a valid path"));
    }
    errors
}
