//! Compiles a single CEL validation rule.

use kube_api_cel::{Environment, Program, Type};
use kube_api_schema::field::{FieldError, invalid_struct};
use kube_api_schema::object::text;
use serde_json::Value;

use super::path::field_path;
use super::{CelRuleEnvironments, RuleOrigin};

/// The fields of upstream's `ValidationRule`, in the order in which error messages show them.
const FIELDS: [&str; 6] = ["rule", "message", "messageExpression", "reason", "fieldPath", "optionalOldSelf"];
/// The supported values of a rule's `reason`.
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
const LINE_BREAKS: [char; 2] = ['\n', '\r'];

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
    pub(super) reason: ViolationReason,
    /// The field that errors are reported on (`fieldPath`), relative to the rule's schema.
    pub(super) field_path: String,
}

/// A rule's `reason`: the type of error that a violation is reported as.
#[derive(Debug, Clone, Copy)]
pub(super) enum ViolationReason {
    Duplicate,
    Forbidden,
    Invalid,
    Required,
}

impl ViolationReason {
    /// Reads the reason of a validated rule. The default is `FieldValueInvalid`.
    fn of(rule: &Value) -> Self {
        match text(rule, "/reason") {
            "FieldValueDuplicate" => Self::Duplicate,
            "FieldValueForbidden" => Self::Forbidden,
            "FieldValueRequired" => Self::Required,
            _ => Self::Invalid,
        }
    }
}

impl CelValidationRule {
    /// Compiles a rule of `schema`. `path` is the rule's field path, for errors.
    pub(super) fn new(
        rule: &Value,
        schema: &Value,
        environments: &CelRuleEnvironments,
        path: &str,
    ) -> Result<Self, Vec<FieldError>> {
        let errors = validate_rule_fields(rule, schema, path);
        if !errors.is_empty() {
            return Err(errors);
        }

        let optional_old_self = rule["optionalOldSelf"] == true;
        let environment = environments.environment(optional_old_self);
        let expression = text(rule, "/rule");
        let program =
            environment.compile(expression).map_err(|error| invalid(rule, path, "rule", &error.detail()))?;
        if environments.origin == RuleOrigin::New && !program.result().is_bool() {
            return Err(invalid(rule, path, "rule", "cel expression must evaluate to a bool"));
        }

        let is_transition = program.used_variables("oldSelf");
        if !is_transition && rule.get("optionalOldSelf").is_some() {
            let detail = "may not be set if oldSelf is not used in rule";
            return Err(vec![FieldError::invalid(
                format!("{path}.optionalOldSelf"),
                optional_old_self,
                detail,
            )]);
        }

        let message_program = compile_message_expression(rule, path, environment, environments.origin)?;
        Ok(Self {
            expression: expression.trim().to_owned(),
            program,
            is_transition,
            optional_old_self,
            message: text(rule, "/message").trim().to_owned(),
            message_program,
            reason: ViolationReason::of(rule),
            field_path: field_path(text(rule, "/fieldPath"), schema).unwrap_or_default(),
        })
    }

    /// Returns the text that identifies the rule in errors: its message, or else its expression.
    pub(super) fn name(&self) -> &str {
        if self.message.is_empty() { &self.expression } else { &self.message }
    }
}

impl CelRuleEnvironments {
    pub(super) fn new(self_type: Type, origin: RuleOrigin) -> Self {
        let mut base = Environment::new().with("self", self_type.clone());
        if origin == RuleOrigin::Stored {
            base = base.lenient();
        }

        let optional = base.clone().with("oldSelf", Type::optional(self_type.clone()));
        let plain = base.with("oldSelf", self_type.clone());
        Self { origin, self_type, plain, optional }
    }

    pub(super) fn environment(&self, optional_old_self: bool) -> &Environment {
        if optional_old_self { &self.optional } else { &self.plain }
    }
}

/// Compiles a rule's `messageExpression`, if it has one.
fn compile_message_expression(
    rule: &Value,
    path: &str,
    environment: &Environment,
    origin: RuleOrigin,
) -> Result<Option<Program>, Vec<FieldError>> {
    let expression = text(rule, "/messageExpression");
    if expression.is_empty() {
        return Ok(None);
    }

    let program = environment.compile(expression).map_err(|error| {
        // The field's name takes the place of the subject in "program instantiation failed".
        let detail = format!("messageExpression {}", error.detail().trim_prefix("program "));
        invalid(rule, path, "messageExpression", &detail)
    })?;
    if origin == RuleOrigin::New && !program.result().is_text() {
        return Err(invalid(rule, path, "messageExpression", "messageExpression must evaluate to a string"));
    }
    Ok(Some(program))
}

/// Returns the error for an invalid expression in `field`. It shows the whole rule as the value.
fn invalid(rule: &Value, path: &str, field: &str, detail: &str) -> Vec<FieldError> {
    vec![invalid_struct(format!("{path}.{field}"), &FIELDS, rule, detail)]
}

/// Validates a rule's fields without compiling its expressions.
fn validate_rule_fields(rule: &Value, schema: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();

    let expression = text(rule, "/rule").trim();
    let message = text(rule, "/message");
    if expression.is_empty() {
        errors.push(FieldError::required(format!("{path}.rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(
            format!("{path}.message"),
            message,
            "must be non-empty if specified",
        ));
    } else if message.trim().contains(LINE_BREAKS) {
        errors.push(FieldError::invalid(format!("{path}.message"), message, "must not contain line breaks"));
    } else if expression.contains(LINE_BREAKS) && message.is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(FieldError::required(format!("{path}.message"), detail));
    }

    if let Some(reason) = rule["reason"].as_str()
        && !REASONS.contains(&reason)
    {
        errors.push(FieldError::not_supported(format!("{path}.reason"), reason, &REASONS));
    }

    let field = text(rule, "/fieldPath");
    if !field.is_empty() && field_path(field, schema).is_none() {
        errors.push(FieldError::invalid(format!("{path}.fieldPath"), field, "must be a valid path"));
    }
    errors
}
