//! CEL admission policies: ValidatingAdmissionPolicy and MutatingAdmissionPolicy.
//!
//! A policy or binding is compiled when it changes. A policy without a binding
//! has no effect. An error in a policy surfaces only when the policy matches a request, and is handled
//! according to its `failurePolicy`.

mod mutating;
mod mutation;
mod params;
mod validating;
mod validation;

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_cel::Environment;
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::AdmissionMetrics;
use super::expression::{CelInputs, ExpressionError, MatchConditions, environment};
use super::matching::{AdmissionAttributes, MatchedApiVersion, RequestMatcher};
use super::source::AdmissionSource;
use super::webhook::GROUP;
use crate::catalog::view::{StaticGroupResource, WatchedObjects};
use crate::policy::auth::Authorizer;

use mutation::CompiledPolicyMutations;
use params::{ParamKind, ParamRef};
use validation::CompiledPolicyValidations;

pub(super) use mutating::MutatingAdmissionPolicyPlugin;
pub(super) use validating::ValidatingAdmissionPolicyPlugin;

pub(super) const VALIDATING: &[StaticGroupResource] =
    &[(GROUP, "validatingadmissionpolicies"), (GROUP, "validatingadmissionpolicybindings")];
pub(super) const MUTATING: &[StaticGroupResource] =
    &[(GROUP, "mutatingadmissionpolicies"), (GROUP, "mutatingadmissionpolicybindings")];

/// A policy with its bindings.
#[derive(Debug)]
pub(super) struct BoundPolicy<R> {
    policy: Arc<CompiledPolicy<R>>,
    bindings: Vec<Arc<PolicyBinding>>,
}

/// A compiled admission policy. `R` holds its validations or mutations.
#[derive(Debug)]
struct CompiledPolicy<R> {
    name: String,
    matcher: Option<RequestMatcher>,
    environment: Environment,
    conditions: MatchConditions,
    /// Whether `failurePolicy` is `Ignore`, so that a request proceeds if the policy cannot be evaluated.
    ignores_failures: bool,
    param_kind: Option<ParamKind>,
    rules: R,
    metrics: AdmissionMetrics,
}

#[derive(Debug)]
struct PolicyBinding {
    name: String,
    policy_name: String,
    matcher: Option<RequestMatcher>,
    param_ref: Option<ParamRef>,
    /// The binding's `validationActions`: `Deny`, `Warn` or `Audit`.
    actions: Vec<String>,
}

/// The compiled policies and the authorizer, as used by both the validating and the mutating policy plugin.
#[derive(Debug)]
pub(super) struct PolicySource<R> {
    pub(super) policies: AdmissionSource<BoundPolicy<R>>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// Compiles all MutatingAdmissionPolicies.
pub(super) fn compile_mutating(
    objects: &WatchedObjects,
    metrics: &AdmissionMetrics,
) -> Vec<BoundPolicy<CompiledPolicyMutations>> {
    compile_policies(objects, MUTATING, CompiledPolicyMutations::new, metrics)
}

/// Compiles all ValidatingAdmissionPolicies.
pub(super) fn compile_validating(
    objects: &WatchedObjects,
    metrics: &AdmissionMetrics,
) -> Vec<BoundPolicy<CompiledPolicyValidations>> {
    compile_policies(objects, VALIDATING, CompiledPolicyValidations::new, metrics)
}

/// Compiles the policies of one kind with their bindings, sorted by name.
fn compile_policies<R: Send + Sync + 'static>(
    objects: &WatchedObjects,
    kinds: &[StaticGroupResource],
    rules: fn(&Value, &Environment) -> R,
    metrics: &AdmissionMetrics,
) -> Vec<BoundPolicy<R>> {
    let [policies, bindings] = kinds else { return Vec::new() };
    let bindings: Vec<_> = objects.compile_each(*bindings, PolicyBinding::new).collect();
    let mut by_policy: HashMap<&str, Vec<_>> = HashMap::with_capacity(bindings.len());
    for binding in &bindings {
        by_policy.entry(&binding.policy_name).or_default().push(Arc::clone(binding));
    }
    let compile = |policy: &Value| CompiledPolicy::new(policy, rules, kinds == MUTATING, metrics.clone());
    let bind = |policy: Arc<CompiledPolicy<R>>| BoundPolicy {
        bindings: by_policy.remove(policy.name.as_str()).unwrap_or_default(),
        policy,
    };
    objects.compile_each(*policies, compile).map(bind).collect()
}

impl<R> CompiledPolicy<R> {
    fn new(
        policy: &Value,
        rules: fn(&Value, &Environment) -> R,
        is_mutating: bool,
        metrics: AdmissionMetrics,
    ) -> Self {
        let spec = policy.get("spec").unwrap_or(&Value::Null);
        let param = spec.get("paramKind").filter(|kind| kind.is_object()).map(ParamKind::new);
        let mut environment = environment(param.is_some());
        if is_mutating {
            environment = environment.with_patches();
        }
        let variables = spec.get("variables").and_then(Value::as_array).into_iter().flatten();
        for variable in variables {
            // An error in a policy's CEL variable is ignored here, and reported by the expressions that use
            // the variable.
            let _ = environment.define(text(variable, "/name"), text(variable, "/expression"));
        }
        Self {
            name: meta(policy, "name").to_owned(),
            matcher: spec.get("matchConstraints").filter(|of| of.is_object()).map(RequestMatcher::new),
            conditions: MatchConditions::new(&environment, spec.get("matchConditions")),
            ignores_failures: text(spec, "/failurePolicy") == "Ignore",
            param_kind: param,
            rules: rules(spec, &environment),
            environment,
            metrics,
        }
    }

    /// Returns the version in which the request matches the policy's `matchConstraints`, if any. An error
    /// means that the policy is misconfigured.
    async fn matches(&self, attrs: &AdmissionAttributes<'_>) -> Result<Option<MatchedApiVersion>, String> {
        let matching =
            self.matcher.as_ref().ok_or("policy contained no match constraints, a required field")?;
        matching.matches(attrs, false).await.map_err(|error| error.to_string())
    }

    /// Returns the CEL inputs for each parameter object of a binding, or none if the binding does not match
    /// the request.
    async fn inputs_for_binding(
        &self,
        binding: &PolicyBinding,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
    ) -> Result<Vec<CelInputs>, String> {
        let text = |error: kube_api_schema::error::Error| error.to_string();
        if let Some(matching) = &binding.matcher
            && matching.matches(attrs, true).await.map_err(text)?.is_none()
        {
            return Ok(Vec::new());
        }
        let params = params::collect(self.param_kind.as_ref(), binding.param_ref.as_ref(), attrs).await?;
        let mut all = Vec::with_capacity(params.len());
        for params in params {
            all.push(CelInputs { params, ..CelInputs::new(attrs, matched).await.map_err(text)? });
        }
        Ok(all)
    }

    /// Evaluates the policy's `matchConditions`.
    async fn conditions_match(
        &self,
        attrs: &AdmissionAttributes<'_>,
        authorizer: &dyn Authorizer,
        inputs: &CelInputs,
    ) -> Result<bool, ExpressionError> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        let started = Instant::now();
        let result =
            self.conditions.all_match(authorizer, attrs.review.user, &self.environment, inputs).await;
        let labels = [self.name.as_str(), "policy", "validate", attrs.operation.0];
        self.metrics.record_match_conditions(labels, started.elapsed(), &result);
        result
    }
}

impl PolicyBinding {
    fn new(binding: &Value) -> Self {
        let spec = binding.get("spec").unwrap_or(&Value::Null);
        let actions = spec.get("validationActions").and_then(Value::as_array).into_iter().flatten();
        Self {
            name: meta(binding, "name").to_owned(),
            policy_name: text(spec, "/policyName").to_owned(),
            matcher: spec.get("matchResources").filter(|of| of.is_object()).map(RequestMatcher::new),
            param_ref: spec.get("paramRef").filter(|of| of.is_object()).map(ParamRef::new),
            actions: actions.filter_map(|action| Some(action.as_str()?.to_owned())).collect(),
        }
    }
}
