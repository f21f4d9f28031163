//! Compiles a single CEL validation rule.

use kube_api_cel::{Environment, Program, Type};
use kube_api_schema::field::{FieldError, invalid_struct};
use kube_api_schema::object::text;
use serde_json::Value;

use super::path::field_path;
use super::{CelRuleEnvironments, RuleOrigin};

/// A compiled entry of `x-kubernetes-validations`.
#[derive(Debug)]
pub(super) struct CelValidationRule {
    pub(super) expression: String,
    pub(super) program: Program,
    /// Whether this is a transition rule, which uses `oldSelf`.
    pub(super) is_transition: bool,
    /// Whether the rule also runs when there is no old value (`optionalOldSelf`).
    pub(super) optional_old_self: bool,
    pub(super) message: String,
    pub(super) message_program: Option<Program>,
    pub(super) reason: String,
    /// The field that errors are reported on (`fieldPath`), relative to the rule's schema.
    pub(super) field_path: String,
}

const FIELDS: [&str; 6] = ["rule", "message", "messageExpression", "reason", "fieldPath", "optionalOldSelf"];
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

impl CelRuleEnvironments {
    pub(super) fn new(of: Type, origin: RuleOrigin) -> Self {
        let plain = Environment::new().with("self", of.clone());
        let plain = if origin == RuleOrigin::New { plain } else { plain.lenient() };
        let optional = plain.clone().with("oldSelf", Type::optional(of.clone()));
        Self { plain: plain.with("oldSelf", of.clone()), optional, self_type: of, origin }
    }

    pub(super) fn environment(&self, optional: bool) -> &Environment {
        if optional { &self.optional } else { &self.plain }
    }
}

impl CelValidationRule {
    /// Compiles a rule of `schema`. `at` is the rule's field path, for errors.
    pub(super) fn new(
        rule: &Value,
        schema: &Value,
        variables: &CelRuleEnvironments,
        at: &str,
    ) -> Result<Self, Vec<FieldError>> {
        let errors = validate_rule_fields(rule, schema, at);
        if !errors.is_empty() {
            return Err(errors);
        }
        let invalid = |field: &str, detail: String| {
            vec![invalid_struct(format!("{at}.{field}"), &FIELDS, rule, &detail)]
        };
        let optional = rule.get("optionalOldSelf").is_some_and(|optional| *optional == true);
        let environment = variables.environment(optional);
        let expression = text(rule, "/rule");
        let program = environment.compile(expression).map_err(|error| invalid("rule", error.detail()))?;
        if variables.origin == RuleOrigin::New && !program.result().is_bool() {
            return Err(invalid("rule", "cel expression must evaluate to a bool".to_owned()));
        }
        let is_transition = program.used_variables("oldSelf");
        if !is_transition && rule.get("optionalOldSelf").is_some() {
            let detail = "may not be set if oldSelf is not used in rule";
            return Err(vec![FieldError::invalid(format!("{at}.optionalOldSelf"), optional, detail)]);
        }
        let message = text(rule, "/messageExpression");
        let message_program = match message {
            "" => None,
            message => Some(
                compile_message_expression(environment, message, variables.origin)
                    .map_err(|e| invalid("messageExpression", e))?,
            ),
        };
        Ok(Self {
            expression: expression.trim().to_owned(),
            program,
            is_transition,
            optional_old_self: optional,
            message: text(rule, "/message").trim().to_owned(),
            message_program,
            reason: text(rule, "/reason").to_owned(),
            field_path: field_path(text(rule, "/fieldPath"), schema).unwrap_or_default(),
        })
    }

    /// Returns the text that identifies the rule in errors: its message, or else its expression.
    pub(super) fn name(&self) -> &str {
        if self.message.is_empty() { &self.expression } else { &self.message }
    }
}

fn compile_message_expression(
    environment: &Environment,
    text: &str,
    origin: RuleOrigin,
) -> Result<Program, String> {
    let program = environment.compile(text);
    let program = program
        .map_err(|error| format!("messageExpression {}", error.detail().trim_start_matches("program ")))?;
    if program.result().is_text() || origin == RuleOrigin::Stored {
        Ok(program)
    } else {
        Err("messageExpression must evaluate to a string".to_owned())
    }
}

/// Validates a rule's fields without compiling its expressions.
fn validate_rule_fields(rule: &Value, schema: &Value, at: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let expression = text(rule, "/rule").trim();
    let message = text(rule, "/message");
    let has_line_breaks = |text: &str| text.contains(['\n', '\r']);
    if expression.is_empty() {
        errors.push(FieldError::required(format!("{at}.rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(format!("{at}.message"), message, "must be non-empty if specified"));
    } else if has_line_breaks(message.trim()) {
        errors.push(FieldError::invalid(format!("{at}.message"), message, "must not contain line breaks"));
    } else if has_line_breaks(expression) && message.is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(FieldError::required(format!("{at}.message"), detail));
    }
    let reason = text(rule, "/reason");
    if rule["reason"].is_string() && !REASONS.contains(&reason) {
        errors.push(FieldError::not_supported(format!("{at}.reason"), reason, &REASONS));
    }
    let field = text(rule, "/fieldPath");
    if !field.is_empty() && field_path(field, schema).is_none() {
        errors.push(FieldError::invalid(format!("{at}.fieldPath"), field, "must be a valid path"));
    }
    errors
}
