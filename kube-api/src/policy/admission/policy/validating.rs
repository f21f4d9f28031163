//! The `ValidatingAdmissionPolicy` admission plugin.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::super::expression::{COST_BUDGET, CelInputs, ExpressionError, evaluate_with_authorizer};
use super::super::matching::AdmissionAttributes;
use super::super::{Admission, CONNECT, Review, operation_name};
use super::validation::{CompiledPolicyValidations, ValidationFailure};
use super::{BoundPolicy, CompiledPolicy, PolicyBinding, PolicySource};

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingAdmissionPolicyPlugin(
    pub(in crate::policy::admission) PolicySource<CompiledPolicyValidations>,
);

#[async_trait]
impl Admission for ValidatingAdmissionPolicyPlugin {
    fn name(&self) -> &str {
        "ValidatingAdmissionPolicy"
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.policies.for_request(review).is_empty()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.validate_all(&AdmissionAttributes {
            review,
            operation: operation_name(review.operation),
            object,
            old,
            lookup,
        })
        .await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        let action = CONNECT;
        let object = Some(options);
        self.validate_all(&AdmissionAttributes { review, operation: action, object, old: None, lookup }).await
    }
}

impl ValidatingAdmissionPolicyPlugin {
    /// Evaluates every policy, so that all warnings and audit annotations are recorded, and returns the first
    /// denial.
    async fn validate_all(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        let mut result = Ok(());
        for policy in self.0.policies.for_request(attrs.review).iter() {
            result = result.and(self.validate_policy(policy, attrs).await);
        }
        result
    }

    async fn validate_policy(
        &self,
        BoundPolicy { policy, bindings }: &BoundPolicy<CompiledPolicyValidations>,
        attrs: &AdmissionAttributes<'_>,
    ) -> Result<()> {
        let matched = match policy.matches(attrs).await {
            Ok(Some(matched)) => matched,
            Ok(None) => return Ok(()),
            Err(error) => return handle_config_error(policy, None, attrs, &error),
        };
        let mut result = Ok(());
        let mut annotations: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for binding in bindings {
            let all_inputs = match policy.inputs_for_binding(binding, attrs, &matched).await {
                Ok(all_inputs) => all_inputs,
                Err(error) => {
                    result = result.and(handle_config_error(policy, Some(binding), attrs, &error));
                    continue;
                }
            };
            for inputs in &all_inputs {
                let started = Instant::now();
                let failures = self.evaluate(policy, attrs, inputs, &mut annotations).await;
                let elapsed = started.elapsed();
                for failure in failures {
                    result = result.and(apply_validation_actions(policy, binding, attrs, &failure, elapsed));
                }
            }
        }
        for (key, values) in annotations {
            attrs.review.context.recorder.annotate(format!("{}/{key}", policy.name), values.join(", "));
        }
        result
    }

    async fn evaluate(
        &self,
        policy: &CompiledPolicy<CompiledPolicyValidations>,
        attrs: &AdmissionAttributes<'_>,
        inputs: &CelInputs,
        annotations: &mut BTreeMap<String, Vec<String>>,
    ) -> Vec<ValidationFailure> {
        let strict = !policy.ignores_failures;
        let failed = |error| vec![ValidationFailure::from_error(0, &error)];
        let authorizer = &*self.0.authorizer;
        let user = attrs.review.user;
        match policy.conditions_match(attrs, authorizer, inputs).await {
            Ok(true) => {}
            Ok(false) => return Vec::new(),
            Err(error) => return failed(error),
        }
        let environment = &policy.environment;
        let rules = &policy.rules;
        let failures = evaluate_with_authorizer(authorizer, user, environment, inputs, COST_BUDGET, |run| {
            rules.failures(run)
        })
        .await;
        let mut failures = failures.unwrap_or_else(failed);
        let audit_annotations =
            evaluate_with_authorizer(authorizer, user, environment, inputs, COST_BUDGET, |run| {
                rules.annotations(run, strict)
            })
            .await;
        match audit_annotations.and_then(|audit_annotations| audit_annotations) {
            Ok(audit_annotations) => {
                for (key, value) in audit_annotations {
                    let values = annotations.entry(key).or_default();
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
            }
            Err(error) => failures.extend(failed(error)),
        }
        failures
    }
}

/// Applies a binding's `validationActions` to a failed validation. `elapsed` is the evaluation time, for metrics.
fn apply_validation_actions(
    policy: &CompiledPolicy<CompiledPolicyValidations>,
    binding: &PolicyBinding,
    attrs: &AdmissionAttributes<'_>,
    failure: &ValidationFailure,
    elapsed: Duration,
) -> Result<()> {
    let count = |action: &str| {
        let labels = [policy.name.as_str(), &binding.name, failure.error_type.unwrap_or("no_error"), action];
        policy.metrics.checks.total.with_label_values(labels).inc();
        policy.metrics.checks.durations.with_label_values(labels).observe(elapsed.as_secs_f64());
    };
    if failure.error_type.is_some() && policy.ignores_failures {
        count("allow");
        return Ok(());
    }

    let recorder = &attrs.review.context.recorder;
    let mut result = Ok(());
    for action in &binding.actions {
        count(&action.to_lowercase());
        match action.as_str() {
            "Deny" => result = Err(denial(policy, Some(binding), attrs, failure)),
            "Warn" => recorder.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                policy.name, binding.name, failure.message
            )),
            _ => {
                let value = json!({
                    "message": failure.message, "policy": policy.name, "binding": binding.name,
                    "expressionIndex": failure.index, "validationActions": binding.actions,
                });
                recorder.annotate_item("validation.policy.admission.k8s.io/validation_failure", value);
            }
        }
    }
    result
}

fn handle_config_error(
    policy: &CompiledPolicy<CompiledPolicyValidations>,
    binding: Option<&PolicyBinding>,
    attrs: &AdmissionAttributes<'_>,
    error: &str,
) -> Result<()> {
    if policy.ignores_failures {
        return Ok(());
    }
    let what = if binding.is_some() { "binding" } else { "policy" };
    let error = ExpressionError::Invalid(format!("failed to configure {what}: {error}"));
    Err(denial(policy, binding, attrs, &ValidationFailure::from_error(0, &error)))
}

fn denial(
    policy: &CompiledPolicy<CompiledPolicyValidations>,
    binding: Option<&PolicyBinding>,
    attrs: &AdmissionAttributes<'_>,
    failure: &ValidationFailure,
) -> Error {
    let with = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
    let name = &policy.name;
    let message = format!("ValidatingAdmissionPolicy '{name}'{with} denied request: {}", failure.message);
    let (reason, code) = match failure.reason.as_str() {
        "" | "Invalid" => ("Invalid", 422),
        "Forbidden" => ("Forbidden", 403),
        "Unauthorized" => ("Unauthorized", 401),
        "RequestEntityTooLarge" => ("RequestEntityTooLarge", 413),
        other => (other, 422),
    };
    let mut status = Error::forbidden(attrs.review.target(), &message).status();
    status["reason"] = reason.into();
    status["code"] = code.into();
    status["details"]["causes"] = json!([{"message": message}]);
    Error::Refused(Box::new(status))
}
