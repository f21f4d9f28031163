//! The `MutatingAdmissionPolicy` admission plugin.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use serde_json::{Value, json};

use super::super::expression::{COST_BUDGET, CelInputs, evaluate_with_authorizer};
use super::super::matched::prune_custom_resource;
use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::{Admission, Review, operation_name};
use super::mutation::CompiledPolicyMutations;
use super::{BoundPolicy, CompiledPolicy, PolicyBinding, PolicySource};

const PLUGIN_NAME: &str = "MutatingAdmissionPolicy";

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingAdmissionPolicyPlugin(
    pub(in crate::policy::admission) PolicySource<CompiledPolicyMutations>,
);

#[async_trait]
impl Admission for MutatingAdmissionPolicyPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.policies.for_request(review).is_empty()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let policies = self.0.policies.for_request(review);
        review.context.reinvocation.begin(PLUGIN_NAME, object);
        for BoundPolicy { policy, bindings } in policies.iter() {
            let attrs = AdmissionAttributes {
                review,
                operation: operation_name(review.operation),
                object: Some(object),
                old,
                lookup,
            };
            let matched = match policy.matches(&attrs).await {
                Ok(Some(matched)) => matched,
                Ok(None) => continue,
                Err(error) => {
                    handle_config_error(policy, None, &attrs, &error)?;
                    continue;
                }
            };
            for binding in bindings {
                *object =
                    self.apply_binding(policy, binding, &matched, (review, object, old, lookup)).await?;
            }
        }
        review.context.reinvocation.end(PLUGIN_NAME, object);
        Ok(())
    }
}

/// The attributes, current object, old object and object lookup of a request that is being mutated.
type MutationContext<'w> = (&'w Review<'w>, &'w Value, Option<&'w Value>, &'w dyn Lookup);

impl MutatingAdmissionPolicyPlugin {
    /// Applies a policy through one binding, once per parameter object, and returns the mutated object.
    async fn apply_binding(
        &self,
        policy: &CompiledPolicy<CompiledPolicyMutations>,
        binding: &PolicyBinding,
        matched: &MatchedApiVersion,
        (review, object, old, lookup): MutationContext<'_>,
    ) -> Result<Value> {
        let attrs = AdmissionAttributes {
            review,
            operation: operation_name(review.operation),
            object: Some(object),
            old,
            lookup,
        };
        let mut object = object.clone();
        let all_inputs = match policy.inputs_for_binding(binding, &attrs, matched).await {
            Ok(all_inputs) => all_inputs,
            Err(error) => {
                handle_config_error(policy, Some(binding), &attrs, &error)?;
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

            let before = object.clone();
            match self.apply_mutations(policy, &attrs, matched, inputs, object).await {
                Ok(after) => object = after,
                Err(error) => {
                    apply_failure_policy(policy, Some(binding), &attrs, &error)?;
                    object = before;
                    continue;
                }
            }

            // The mutation is recorded first, so that a policy is not reinvoked for its own change.
            if object != before {
                reinvocation.record_mutation();
            }
            if policy.rules.reinvoke_if_needed {
                reinvocation.add_reinvocable(id);
            }
        }
        Ok(object)
    }

    async fn apply_mutations(
        &self,
        policy: &CompiledPolicy<CompiledPolicyMutations>,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        mut inputs: CelInputs,
        mut object: Value,
    ) -> Result<Value, String> {
        let text = |error: Error| error.to_string();
        if attrs.review.context.reinvocation.is_reinvocation() {
            // An apply configuration is merged by the schema, which lacks the unknown fields that webhooks added.
            prune_custom_resource(attrs.review, &mut object).map_err(text)?;
        }

        inputs.object = matched.convert(attrs, Some(&object)).await.map_err(text)?;
        let authorizer = &*self.0.authorizer;
        let user = attrs.review.user;
        if !policy.conditions_match(attrs, authorizer, &inputs).await? {
            return Ok(object);
        }
        for mutation in &policy.rules.list {
            let patch = evaluate_with_authorizer(
                authorizer,
                user,
                &policy.environment,
                &inputs,
                COST_BUDGET,
                |run| mutation.patch(run),
            )
            .await??;
            let patched = mutation.apply(&matched.schema(attrs), &inputs.object, &patch)?;
            if patched != inputs.object {
                object = matched.convert_back(attrs, patched).await.map_err(text)?;
                prune_custom_resource(attrs.review, &mut object).map_err(text)?;
                inputs.object = matched.convert(attrs, Some(&object)).await.map_err(text)?;
            }
        }
        Ok(object)
    }
}

fn handle_config_error(
    policy: &CompiledPolicy<CompiledPolicyMutations>,
    binding: Option<&PolicyBinding>,
    attrs: &AdmissionAttributes<'_>,
    error: &str,
) -> Result<()> {
    let what = if binding.is_some() { "binding" } else { "policy" };
    apply_failure_policy(policy, binding, attrs, &format!("failed to configure {what}: {error}"))
}

/// Rejects the request, unless the policy's `failurePolicy` is `Ignore`.
fn apply_failure_policy(
    policy: &CompiledPolicy<CompiledPolicyMutations>,
    binding: Option<&PolicyBinding>,
    attrs: &AdmissionAttributes<'_>,
    error: &str,
) -> Result<()> {
    if policy.ignores_failures {
        return Ok(());
    }
    let name = &policy.name;
    let message = match binding {
        Some(binding) => format!("policy '{name}' with binding '{}' denied request: {error}", binding.name),
        None => format!("policy {name:?} denied request: {error}"),
    };
    let mut status = Error::forbidden(attrs.review.target(), &message).status();
    status["reason"] = "Invalid".into();
    status["code"] = 422.into();
    status["message"] = message.as_str().into();
    status["details"]["causes"] = json!([{"message": message}]);
    Err(Error::Refused(Box::new(status)))
}
