//! The `MutatingAdmissionPolicy` admission plugin.

use std::sync::Arc;

use async_trait::async_trait;
use http::StatusCode;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use serde_json::{Value, json};

use super::super::expression::{COST_BUDGET, CelInputs, evaluate_with_authorizer};
use super::super::matched::prune_custom_resource;
use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::source::{AdmissionSource, SourceFactory};
use super::super::{Admission, Review};
use super::error::MutationError;
use super::mutation::CompiledPolicyMutations;
use super::{BoundPolicy, CompiledPolicy, MUTATING, PolicyBinding, compile_policies, config_error_message};
use crate::catalog::view::WatchedObjects;
use crate::policy::auth::Authorizer;

const PLUGIN_NAME: &str = "MutatingAdmissionPolicy";

type MutatingPolicy = CompiledPolicy<CompiledPolicyMutations>;

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingAdmissionPolicyPlugin {
    policies: AdmissionSource<BoundPolicy<CompiledPolicyMutations>>,
    authorizer: Arc<dyn Authorizer>,
}

#[async_trait]
impl Admission for MutatingAdmissionPolicyPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.policies.for_request(review).is_empty()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let policies = self.policies.for_request(review);
        review.context.reinvocation.begin(PLUGIN_NAME, object);

        for BoundPolicy { policy, bindings } in policies.iter() {
            let attrs = AdmissionAttributes::for_write(review, Some(object), old, lookup);
            let matched = match policy.matches(&attrs).await {
                Ok(Some(matched)) => matched,
                Ok(None) => continue,
                Err(error) => {
                    apply_failure_policy(policy, None, review, &config_error_message(None, &error))?;
                    continue;
                }
            };

            for binding in bindings {
                // Each binding sees the object as the previous one left it.
                let attrs = AdmissionAttributes::for_write(review, Some(object), old, lookup);
                *object = self.apply_binding(policy, binding, &matched, &attrs).await?;
            }
        }

        review.context.reinvocation.end(PLUGIN_NAME, object);
        Ok(())
    }
}

impl MutatingAdmissionPolicyPlugin {
    /// Loads the policies, and keeps them up to date.
    pub(in crate::policy::admission) async fn start(
        sources: &mut SourceFactory<'_>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Result<Self> {
        let metrics = sources.metrics.clone();
        let policies = sources
            .start(PLUGIN_NAME, MUTATING, move |objects: &WatchedObjects| compile_policies(objects, &metrics))
            .await?;
        Ok(Self { policies, authorizer })
    }

    /// Applies a policy through one binding, once per parameter object, and returns the mutated object.
    async fn apply_binding(
        &self,
        policy: &MutatingPolicy,
        binding: &PolicyBinding,
        matched: &MatchedApiVersion,
        attrs: &AdmissionAttributes<'_>,
    ) -> Result<Value> {
        let review = attrs.review;
        let mut object = attrs.object.cloned().unwrap_or_default();
        let all_inputs = match policy.inputs_for_binding(binding, attrs, matched).await {
            Ok(all_inputs) => all_inputs,
            Err(error) => {
                let message = config_error_message(Some(binding), &error);
                apply_failure_policy(policy, Some(binding), review, &message)?;
                return Ok(object);
            }
        };

        let reinvocation = &review.context.reinvocation;
        for inputs in all_inputs {
            let params = format!("{}/{}", meta(&inputs.params, "namespace"), meta(&inputs.params, "name"));
            let id = format!("{PLUGIN_NAME}/{}/{}/{params}", policy.name, binding.name);
            if !reinvocation.should_invoke(&id) {
                continue;
            }

            // The mutations work on a copy, so that an ignored failure leaves none of them applied.
            let mutated = match self.apply_mutations(policy, attrs, matched, inputs, object.clone()).await {
                Ok(mutated) => mutated,
                Err(error) => {
                    apply_failure_policy(policy, Some(binding), review, &error.to_string())?;
                    continue;
                }
            };

            // The mutation is recorded first, so that a policy is not reinvoked for its own change.
            if mutated != object {
                reinvocation.record_mutation();
            }
            if policy.rules.reinvoke_if_needed {
                reinvocation.add_reinvocable(id);
            }
            object = mutated;
        }
        Ok(object)
    }

    /// Applies a policy's mutations in order, if its `matchConditions` hold.
    async fn apply_mutations(
        &self,
        policy: &MutatingPolicy,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        mut inputs: CelInputs,
        mut object: Value,
    ) -> Result<Value, MutationError> {
        if attrs.review.context.reinvocation.is_reinvocation() {
            // An apply configuration is merged by the schema, which lacks the unknown fields that webhooks added.
            prune_custom_resource(attrs.review, &mut object)?;
        }

        inputs.object = matched.convert(attrs, Some(&object)).await?;
        let authorizer = &*self.authorizer;
        if !policy.conditions_match(attrs, authorizer, &inputs).await? {
            return Ok(object);
        }

        for mutation in &policy.rules.mutations {
            let patch = evaluate_with_authorizer(
                authorizer,
                attrs.review.user,
                &policy.environment,
                &inputs,
                COST_BUDGET,
                |evaluator| mutation.patch(evaluator),
            )
            .await??;

            let patched = mutation.apply(&matched.schema(attrs), &inputs.object, &patch)?;
            if patched != inputs.object {
                // The next mutation sees the result after pruning and defaulting.
                object = matched.convert_back(attrs, patched).await?;
                prune_custom_resource(attrs.review, &mut object)?;
                inputs.object = matched.convert(attrs, Some(&object)).await?;
            }
        }
        Ok(object)
    }
}

/// Rejects the request, unless the policy's `failurePolicy` is `Ignore`.
fn apply_failure_policy(
    policy: &MutatingPolicy,
    binding: Option<&PolicyBinding>,
    review: &Review<'_>,
    reason: &str,
) -> Result<()> {
    let name = &policy.name;
    if policy.ignores_failures {
        // The reason is left out, because it may quote the object, which may be a Secret.
        tracing::debug!(policy = %name, "skipping a failed mutating admission policy, as its failurePolicy says");
        return Ok(());
    }

    let message = match binding {
        Some(binding) => format!("policy '{name}' with binding '{}' denied request: {reason}", binding.name),
        None => format!("policy {name:?} denied request: {reason}"),
    };
    let mut status = Error::forbidden(review.target(), &message).status();
    status["reason"] = "Invalid".into();
    status["code"] = StatusCode::UNPROCESSABLE_ENTITY.as_u16().into();
    status["message"] = message.as_str().into();
    status["details"]["causes"] = json!([{"message": message}]);
    Err(Error::Refused(Box::new(status)))
}
