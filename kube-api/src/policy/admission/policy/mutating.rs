//! MutatingAdmissionPolicy.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use serde_json::{Value, json};

use super::super::expression::{BUDGET, Data, evaluated};
use super::super::matching::{Matched, Write};
use super::super::webhook::is_exempt;
use super::super::{Admission, Review, action};
use super::mutation::Mutations;
use super::{Binding, Policies, Policy};

const STEP: &str = "MutatingAdmissionPolicy";

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingPolicies(
    pub(in crate::policy::admission) Policies<Mutations>,
);

#[async_trait]
impl Admission for MutatingPolicies {
    fn name(&self) -> &str {
        STEP
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.view.get().is_empty() && !is_exempt(review)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let policies = self.0.view.get();
        notes::round(|round| round.begin(STEP, object));
        for policy in policies.iter() {
            let write = Write { review, action: action(review.operation), object: Some(object), old, lookup };
            let matched = match policy.matches(&write).await {
                Ok(Some(matched)) => matched,
                Ok(None) => continue,
                Err(error) => {
                    misconfigured(policy, None, &write, &error)?;
                    continue;
                }
            };
            for binding in &policy.bindings {
                *object = self.bound(policy, binding, &matched, (review, object, old, lookup)).await?;
            }
        }
        notes::round(|round| round.end(STEP, object));
        Ok(())
    }
}

/// A write whose object changes meanwhile.
type Changing<'w> = (&'w Review<'w>, &'w Value, Option<&'w Value>, &'w dyn Lookup);

impl MutatingPolicies {
    /// What a policy makes of the object where it is bound, with one parameter after another.
    async fn bound(
        &self,
        policy: &Policy<Mutations>,
        binding: &Binding,
        matched: &Matched,
        (review, object, old, lookup): Changing<'_>,
    ) -> Result<Value> {
        let write = Write { review, action: action(review.operation), object: Some(object), old, lookup };
        let mut object = object.clone();
        let all = match policy.data(binding, &write, matched).await {
            Ok(all) => all,
            Err(error) => {
                misconfigured(policy, Some(binding), &write, &error)?;
                return Ok(object);
            }
        };
        for data in all {
            let params = format!("{}/{}", meta(&data.params, "namespace"), meta(&data.params, "name"));
            let id = format!("{STEP}/{}/{}/{params}", policy.name, binding.name);
            if notes::round(|round| Some(round.calls(&id))) == Some(false) {
                continue;
            }
            let before = object.clone();
            match self.mutated(policy, &write, matched, data, object).await {
                Ok(after) => object = after,
                Err(error) => {
                    refuse(policy, Some(binding), &write, &error)?;
                    object = before;
                    continue;
                }
            }
            if object != before {
                notes::round(notes::Round::changed);
            }
            if policy.rules.wants_again {
                notes::round(|round| round.called.push(id));
            }
        }
        Ok(object)
    }

    async fn mutated(
        &self,
        policy: &Policy<Mutations>,
        write: &Write<'_>,
        matched: &Matched,
        mut data: Data,
        mut object: Value,
    ) -> Result<Value, String> {
        let text = |error: Error| error.to_string();
        data.object = matched.convert(write, Some(&object)).await.map_err(text)?;
        let (authorizer, user) = (&*self.0.authorizer, write.review.user);
        if !policy.applies(write, authorizer, &data).await? {
            return Ok(object);
        }
        for mutation in &policy.rules.list {
            let patch =
                evaluated(authorizer, user, &policy.environment, &data, BUDGET, |run| mutation.patch(run))
                    .await??;
            let patched = mutation.apply(&matched.schema(write), &data.object, &patch)?;
            if patched != data.object {
                object = matched.restore(write, patched).await.map_err(text)?;
                data.object = matched.convert(write, Some(&object)).await.map_err(text)?;
            }
        }
        Ok(object)
    }
}

fn misconfigured(
    policy: &Policy<Mutations>,
    binding: Option<&Binding>,
    write: &Write<'_>,
    error: &str,
) -> Result<()> {
    let what = if binding.is_some() { "binding" } else { "policy" };
    refuse(policy, binding, write, &format!("failed to configure {what}: {error}"))
}

/// Refuses the write if the policy does not ignore its failures.
fn refuse(
    policy: &Policy<Mutations>,
    binding: Option<&Binding>,
    write: &Write<'_>,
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
    let mut status = Error::forbidden(write.review.target(), &message).status();
    (status["reason"], status["code"]) = ("Invalid".into(), 422.into());
    status["message"] = message.as_str().into();
    status["details"]["causes"] = json!([{"message": message}]);
    Err(Error::Refused(Box::new(status)))
}
