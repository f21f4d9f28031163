//! ValidatingAdmissionPolicy.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::super::expression::{BUDGET, Data, evaluated};
use super::super::matching::Write;
use super::super::webhook::is_exempt;
use super::super::{Admission, CONNECT, Review, action};
use super::validation::{Objection, Validations};
use super::{Binding, Policies, Policy};

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingPolicies(
    pub(in crate::policy::admission) Policies<Validations>,
);

#[async_trait]
impl Admission for ValidatingPolicies {
    fn name(&self) -> &str {
        "ValidatingAdmissionPolicy"
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.view.get().is_empty() && !is_exempt(review)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.all(&Write { review, action: action(review.operation), object, old, lookup }).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        let (action, object) = (CONNECT, Some(options));
        self.all(&Write { review, action, object, old: None, lookup }).await
    }
}

impl ValidatingPolicies {
    /// Evaluates every policy, so that all warnings and annotations are there, and refuses with the first objection.
    async fn all(&self, write: &Write<'_>) -> Result<()> {
        let mut refusal = Ok(());
        for policy in self.0.view.get().iter() {
            refusal = refusal.and(self.one(policy, write).await);
        }
        refusal
    }

    async fn one(&self, policy: &Policy<Validations>, write: &Write<'_>) -> Result<()> {
        let matched = match policy.matches(write).await {
            Ok(Some(matched)) => matched,
            Ok(None) => return Ok(()),
            Err(error) => return misconfigured(policy, None, write, &error),
        };
        let mut refusal = Ok(());
        let mut annotations: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for binding in &policy.bindings {
            let all = match policy.data(binding, write, &matched).await {
                Ok(all) => all,
                Err(error) => {
                    refusal = refusal.and(misconfigured(policy, Some(binding), write, &error));
                    continue;
                }
            };
            for data in &all {
                let started = Instant::now();
                let found = self.evaluate(policy, write, data, &mut annotations).await;
                let took = started.elapsed();
                for objection in found {
                    refusal = refusal.and(act(policy, binding, write, &objection, took));
                }
            }
        }
        for (key, values) in annotations {
            notes::annotate(format!("{}/{key}", policy.name), values.join(", "));
        }
        refusal
    }

    async fn evaluate(
        &self,
        policy: &Policy<Validations>,
        write: &Write<'_>,
        data: &Data,
        annotations: &mut BTreeMap<String, Vec<String>>,
    ) -> Vec<Objection> {
        let strict = !policy.ignores_failures;
        let failed = |message| vec![Objection::failed(0, message)];
        let (authorizer, user) = (&*self.0.authorizer, write.review.user);
        match policy.applies(write, authorizer, data).await {
            Ok(true) => {}
            Ok(false) => return Vec::new(),
            Err(error) => return failed(error),
        }
        let (environment, rules) = (&policy.environment, &policy.rules);
        let objections =
            evaluated(authorizer, user, environment, data, BUDGET, |run| rules.objections(run)).await;
        let mut objections = objections.unwrap_or_else(failed);
        let texts =
            evaluated(authorizer, user, environment, data, BUDGET, |run| rules.annotations(run, strict))
                .await;
        match texts.and_then(|texts| texts) {
            Ok(texts) => {
                for (key, value) in texts {
                    let values = annotations.entry(key).or_default();
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
            }
            Err(error) => objections.extend(failed(error)),
        }
        objections
    }
}

/// Does what a binding wants done about an objection, which was found within a time.
fn act(
    policy: &Policy<Validations>,
    binding: &Binding,
    write: &Write<'_>,
    objection: &Objection,
    took: Duration,
) -> Result<()> {
    let count = |action: &str| {
        let labels = [policy.name.as_str(), &binding.name, objection.error.unwrap_or("no_error"), action];
        policy.counts.checks.all.of(labels).inc();
        policy.counts.checks.times.of(labels).observe(took.as_secs_f64());
    };
    if objection.error.is_some() && policy.ignores_failures {
        count("allow");
        return Ok(());
    }
    let mut refusal = Ok(());
    for action in &binding.actions {
        count(&action.to_lowercase());
        match action.as_str() {
            "Deny" => refusal = Err(denial(policy, Some(binding), write, objection)),
            "Warn" => notes::warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                policy.name, binding.name, objection.message
            )),
            _ => {
                let value = json!([{
                    "message": objection.message, "policy": policy.name, "binding": binding.name,
                    "expressionIndex": objection.rule, "validationActions": binding.actions,
                }]);
                notes::annotate(
                    "validation.policy.admission.k8s.io/validation_failure".to_owned(),
                    value.to_string(),
                );
            }
        }
    }
    refusal
}

fn misconfigured(
    policy: &Policy<Validations>,
    binding: Option<&Binding>,
    write: &Write<'_>,
    error: &str,
) -> Result<()> {
    if policy.ignores_failures {
        return Ok(());
    }
    let what = if binding.is_some() { "binding" } else { "policy" };
    let message = format!("failed to configure {what}: {error}");
    Err(denial(policy, binding, write, &Objection::failed(0, message)))
}

fn denial(
    policy: &Policy<Validations>,
    binding: Option<&Binding>,
    write: &Write<'_>,
    objection: &Objection,
) -> Error {
    let with = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
    let name = &policy.name;
    let message = format!("ValidatingAdmissionPolicy '{name}'{with} denied request: {}", objection.message);
    let (reason, code) = match objection.reason.as_str() {
        "" | "Invalid" => ("Invalid", 422),
        "Forbidden" => ("Forbidden", 403),
        "Unauthorized" => ("Unauthorized", 401),
        "RequestEntityTooLarge" => ("RequestEntityTooLarge", 413),
        other => (other, 422),
    };
    let mut status = Error::forbidden(write.review.target(), &message).status();
    status["reason"] = reason.into();
    status["code"] = code.into();
    status["details"]["causes"] = json!([{"message": message}]);
    Error::Refused(Box::new(status))
}
