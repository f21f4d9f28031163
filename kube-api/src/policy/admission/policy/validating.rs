//! The `ValidatingAdmissionPolicy` admission plugin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::StatusCode;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::super::expression::{COST_BUDGET, CelInputs, evaluate_with_authorizer};
use super::super::matching::AdmissionAttributes;
use super::super::source::{AdmissionSource, SourceFactory};
use super::super::{Admission, Review};
use super::action::ValidationAction;
use super::error::ConfigError;
use super::validation::{CompiledPolicyValidations, FailureCause, ValidationFailure};
use super::{BoundPolicy, CompiledPolicy, PolicyBinding, VALIDATING, compile_policies, config_error_message};
use crate::catalog::view::WatchedObjects;
use crate::policy::auth::Authorizer;

const PLUGIN_NAME: &str = "ValidatingAdmissionPolicy";
/// The audit annotation that lists the failures of all bindings with the `Audit` action.
const FAILURE_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";

type ValidatingPolicy = CompiledPolicy<CompiledPolicyValidations>;

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingAdmissionPolicyPlugin {
    policies: AdmissionSource<BoundPolicy<CompiledPolicyValidations>>,
    authorizer: Arc<dyn Authorizer>,
}

#[async_trait]
impl Admission for ValidatingAdmissionPolicyPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.policies.for_request(review).is_empty()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.validate_all(&AdmissionAttributes::for_write(review, object, old, lookup)).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        self.validate_all(&AdmissionAttributes::for_connect(review, options, lookup)).await
    }
}

impl ValidatingAdmissionPolicyPlugin {
    /// Loads the policies, and keeps them up to date.
    pub(in crate::policy::admission) async fn start(
        sources: &mut SourceFactory<'_>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Result<Self> {
        let metrics = sources.metrics.clone();
        let policies = sources
            .start(PLUGIN_NAME, VALIDATING, move |objects: &WatchedObjects| {
                compile_policies(objects, &metrics)
            })
            .await?;
        Ok(Self { policies, authorizer })
    }

    /// Evaluates every policy, so that all warnings and audit annotations are recorded, and returns the first
    /// denial.
    async fn validate_all(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        let mut result = Ok(());
        for bound in self.policies.for_request(attrs.review).iter() {
            let outcome = self.validate_policy(&bound.policy, &bound.bindings, attrs).await;
            result = result.and(outcome);
        }
        result
    }

    /// Evaluates a policy for each of its bindings and their parameters, and returns the first denial.
    async fn validate_policy(
        &self,
        policy: &ValidatingPolicy,
        bindings: &[Arc<PolicyBinding>],
        attrs: &AdmissionAttributes<'_>,
    ) -> Result<()> {
        let review = attrs.review;
        let matched = match policy.matches(attrs).await {
            Ok(Some(matched)) => matched,
            Ok(None) => return Ok(()),
            Err(error) => return handle_config_error(policy, None, review, &error),
        };

        let mut result = Ok(());
        let mut annotations = BTreeMap::new();
        for binding in bindings {
            let all_inputs = match policy.inputs_for_binding(binding, attrs, &matched).await {
                Ok(all_inputs) => all_inputs,
                Err(error) => {
                    result = result.and(handle_config_error(policy, Some(binding), review, &error));
                    continue;
                }
            };

            for inputs in &all_inputs {
                let started = Instant::now();
                let failures = self.evaluate(policy, attrs, inputs, &mut annotations).await;
                let elapsed = started.elapsed();

                for failure in failures {
                    let outcome = apply_validation_actions(policy, binding, review, &failure, elapsed);
                    result = result.and(outcome);
                }
            }
        }

        // An annotation's key does not name the binding, so the values of all evaluations are joined.
        for (key, values) in annotations {
            review.context.recorder.annotate(format!("{}/{key}", policy.name), values.join(", "));
        }
        result
    }

    /// Evaluates a policy once. Returns its failures, and adds the values of its audit annotations to `annotations`.
    async fn evaluate(
        &self,
        policy: &ValidatingPolicy,
        attrs: &AdmissionAttributes<'_>,
        inputs: &CelInputs,
        annotations: &mut BTreeMap<String, Vec<String>>,
    ) -> Vec<ValidationFailure> {
        let authorizer = &*self.authorizer;
        match policy.conditions_match(attrs, authorizer, inputs).await {
            Ok(true) => {}
            Ok(false) => return Vec::new(),
            Err(error) => return vec![ValidationFailure::from_error(None, &error)],
        }

        let user = attrs.review.user;
        let environment = &policy.environment;
        let validated =
            evaluate_with_authorizer(authorizer, user, environment, inputs, COST_BUDGET, |evaluator| {
                policy.rules.failures(evaluator)
            })
            .await;
        let mut failures =
            validated.unwrap_or_else(|error| vec![ValidationFailure::from_error(None, &error)]);

        // The audit annotations have a budget of their own, and are evaluated even if a validation failed.
        let annotated =
            evaluate_with_authorizer(authorizer, user, environment, inputs, COST_BUDGET, |evaluator| {
                policy.rules.annotations(evaluator, policy.ignores_failures)
            })
            .await;
        match annotated {
            Ok(Ok(evaluated)) => {
                for (key, value) in evaluated {
                    let values = annotations.entry(key).or_default();
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
            }
            Ok(Err(error)) | Err(error) => failures.push(ValidationFailure::from_error(None, &error)),
        }
        failures
    }
}

/// Applies a binding's `validationActions` to a failed validation. `elapsed` is the evaluation time, for metrics.
fn apply_validation_actions(
    policy: &ValidatingPolicy,
    binding: &PolicyBinding,
    review: &Review<'_>,
    failure: &ValidationFailure,
    elapsed: Duration,
) -> Result<()> {
    // `failurePolicy` covers only expressions that could not be evaluated, never those that are false.
    if failure.cause != FailureCause::Violation && policy.ignores_failures {
        record_check(policy, binding, failure, "allow", elapsed);
        return Ok(());
    }

    let recorder = &review.context.recorder;
    let mut result = Ok(());
    for action in &binding.actions {
        record_check(policy, binding, failure, action.metric_label(), elapsed);
        match action {
            ValidationAction::Deny => {
                result =
                    Err(denial(policy, Some(binding), review, failure.reason.as_deref(), &failure.message));
            }
            ValidationAction::Warn => recorder.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                policy.name, binding.name, failure.message
            )),
            ValidationAction::Audit => {
                let item = json!({
                    "message": failure.message,
                    "policy": policy.name,
                    "binding": binding.name,
                    "expressionIndex": failure.index.unwrap_or(0),
                    "validationActions": binding.actions,
                });
                recorder.annotate_item(FAILURE_ANNOTATION, item);
            }
        }
    }
    result
}

/// Records a failed validation and the action taken in the metrics.
fn record_check(
    policy: &ValidatingPolicy,
    binding: &PolicyBinding,
    failure: &ValidationFailure,
    action: &str,
    elapsed: Duration,
) {
    let labels = [policy.name.as_str(), &binding.name, failure.cause.metric_label(), action];
    policy.metrics.checks.total.with_label_values(labels).inc();
    policy.metrics.checks.durations.with_label_values(labels).observe(elapsed.as_secs_f64());
}

/// Rejects the request, unless the policy's `failurePolicy` is `Ignore`.
fn handle_config_error(
    policy: &ValidatingPolicy,
    binding: Option<&PolicyBinding>,
    review: &Review<'_>,
    error: &ConfigError,
) -> Result<()> {
    if policy.ignores_failures {
        tracing::debug!(
            policy = %policy.name,
            "skipping a misconfigured validating admission policy, as its failurePolicy says"
        );
        return Ok(());
    }
    Err(denial(policy, binding, review, None, &config_error_message(binding, error)))
}

/// Builds the error for a denied request. `reason` is the `Status` reason, which determines the status code and
/// defaults to `Invalid`.
fn denial(
    policy: &ValidatingPolicy,
    binding: Option<&PolicyBinding>,
    review: &Review<'_>,
    reason: Option<&str>,
    detail: &str,
) -> Error {
    let with_binding = binding.map_or_default(|binding| format!(" with binding '{}'", binding.name));
    let message =
        format!("ValidatingAdmissionPolicy '{}'{with_binding} denied request: {detail}", policy.name);

    let reason = reason.unwrap_or("Invalid");
    let code = match reason {
        "Forbidden" => StatusCode::FORBIDDEN,
        "Unauthorized" => StatusCode::UNAUTHORIZED,
        "RequestEntityTooLarge" => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    };

    let mut status = Error::forbidden(review.target(), &message).status();
    status["reason"] = reason.into();
    status["code"] = code.as_u16().into();
    status["details"]["causes"] = json!([{"message": message}]);
    Error::Refused(Box::new(status))
}
