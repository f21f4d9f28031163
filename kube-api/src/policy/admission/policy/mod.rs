//! CEL admission policies: ValidatingAdmissionPolicy and MutatingAdmissionPolicy.
//!
//! A policy or binding is compiled when it changes. A policy without a binding
//! has no effect. An error in a policy surfaces only when the policy matches a request, and is handled
//! according to its `failurePolicy`.

mod action;
mod error;
mod mutating;
mod mutation;
mod params;
mod validating;
mod validation;

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_cel::Environment;
use kube_api_schema::object::{list, meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::AdmissionMetrics;
use super::expression::{CelInputs, ExpressionError, MatchConditions, environment};
use super::matching::{AdmissionAttributes, MatchedApiVersion, RequestMatcher};
use super::metrics::MatchConditionLabels;
use super::webhook::GROUP;
use crate::catalog::view::{StaticGroupResource, WatchedObjects};
use crate::policy::auth::Authorizer;

use action::ValidationAction;
use error::ConfigError;
use params::{ParamKind, ParamRef};

pub(super) use mutating::MutatingAdmissionPolicyPlugin;
pub(super) use validating::ValidatingAdmissionPolicyPlugin;

/// The resources of each plugin: its policies, then their bindings.
pub(super) const VALIDATING: &[StaticGroupResource] =
    &[(GROUP, "validatingadmissionpolicies"), (GROUP, "validatingadmissionpolicybindings")];
pub(super) const MUTATING: &[StaticGroupResource] =
    &[(GROUP, "mutatingadmissionpolicies"), (GROUP, "mutatingadmissionpolicybindings")];

/// The part in which the two kinds of policy differ: their validations or mutations.
trait PolicyRules: Send + Sync + 'static {
    /// The resources of the policies and of their bindings.
    const RESOURCES: &'static [StaticGroupResource];
    /// Whether expressions can use the `Object` and `JSONPatch` types.
    const HAS_PATCH_TYPES: bool;

    fn compile(spec: &Value, environment: &Environment) -> Self;
}

/// A policy with its bindings.
#[derive(Debug)]
struct BoundPolicy<R> {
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
    /// The binding's `validationActions`. A binding of a mutating policy has none.
    actions: Vec<ValidationAction>,
}

/// Compiles the policies of one kind with their bindings, sorted by name.
fn compile_policies<R: PolicyRules>(
    objects: &WatchedObjects,
    metrics: &AdmissionMetrics,
) -> Vec<BoundPolicy<R>> {
    let &[policy_resource, binding_resource] = R::RESOURCES else { return Vec::new() };

    let bindings: Vec<_> = objects.compile_each(binding_resource, PolicyBinding::new).collect();
    let mut by_policy: HashMap<&str, Vec<_>> = HashMap::with_capacity(bindings.len());
    for binding in &bindings {
        by_policy.entry(&binding.policy_name).or_default().push(Arc::clone(binding));
    }

    let mut bound = Vec::new();
    for policy in objects.compile_each(policy_resource, |policy| CompiledPolicy::<R>::new(policy, metrics)) {
        let bindings = by_policy.remove(policy.name.as_str()).unwrap_or_default();
        bound.push(BoundPolicy { policy, bindings });
    }
    bound
}

impl<R: PolicyRules> CompiledPolicy<R> {
    fn new(policy: &Value, metrics: &AdmissionMetrics) -> Self {
        let spec = &policy["spec"];
        let param_kind = object_field(spec, "paramKind").map(ParamKind::new);

        let mut environment = environment(param_kind.is_some());
        if R::HAS_PATCH_TYPES {
            environment = environment.with_patches();
        }
        for variable in list(spec, "/variables") {
            // An error in a policy's CEL variable is ignored here, and reported by the expressions that use
            // the variable.
            let _ = environment.define(text(variable, "/name"), text(variable, "/expression"));
        }

        Self {
            name: meta(policy, "name").to_owned(),
            matcher: object_field(spec, "matchConstraints").map(RequestMatcher::new),
            conditions: MatchConditions::new(&environment, spec),
            ignores_failures: text(spec, "/failurePolicy") == "Ignore",
            param_kind,
            rules: R::compile(spec, &environment),
            environment,
            metrics: metrics.clone(),
        }
    }

    /// Returns the version in which the request matches the policy's `matchConstraints`, if any.
    async fn matches(
        &self,
        attrs: &AdmissionAttributes<'_>,
    ) -> Result<Option<MatchedApiVersion>, ConfigError> {
        let Some(matcher) = &self.matcher else { return Err(ConfigError::NoMatchConstraints) };
        Ok(matcher.matches(attrs).await?)
    }

    /// Returns the CEL inputs for each parameter object of a binding, or none if the binding does not match
    /// the request.
    async fn inputs_for_binding(
        &self,
        binding: &PolicyBinding,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
    ) -> Result<Vec<CelInputs>, ConfigError> {
        if let Some(matcher) = &binding.matcher
            && matcher.matches(attrs).await?.is_none()
        {
            return Ok(Vec::new());
        }

        let all_params = params::collect(self.param_kind.as_ref(), binding.param_ref.as_ref(), attrs).await?;
        let mut all_inputs = Vec::with_capacity(all_params.len());
        for params in all_params {
            let inputs = CelInputs::new(attrs, matched).await?;
            all_inputs.push(CelInputs { params, ..inputs });
        }
        Ok(all_inputs)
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
        let labels = MatchConditionLabels {
            name: &self.name,
            kind: "policy",
            step: "validate",
            operation: attrs.operation,
        };
        self.metrics.record_match_conditions(labels, started.elapsed(), &result);
        result
    }
}

impl PolicyBinding {
    fn new(binding: &Value) -> Self {
        let spec = &binding["spec"];
        Self {
            name: meta(binding, "name").to_owned(),
            policy_name: text(spec, "/policyName").to_owned(),
            matcher: object_field(spec, "matchResources").map(RequestMatcher::for_binding),
            param_ref: object_field(spec, "paramRef").map(ParamRef::new),
            actions: list(spec, "/validationActions")
                .iter()
                .filter_map(Value::as_str)
                .map(ValidationAction::parse)
                .collect(),
        }
    }
}

/// Describes a configuration error of a binding, or of the policy itself if `binding` is `None`.
fn config_error_message(binding: Option<&PolicyBinding>, error: &ConfigError) -> String {
    let subject = if binding.is_some() { "binding" } else { "policy" };
    format!("failed to configure {subject}: {error}")
}

/// Returns a field if it holds a JSON object.
fn object_field<'v>(parent: &'v Value, key: &str) -> Option<&'v Value> {
    parent.get(key).filter(|value| value.is_object())
}
