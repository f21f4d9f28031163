//! Admission policies: what expressions say about writes.
//!
//! Policies and their bindings are compiled together whenever one of them changes. A policy without a binding does nothing. What is wrong with
//! one shows when it matches a write, and counts as its failure policy says.

mod mutating;
mod mutation;
mod params;
mod validating;
mod validation;

use std::sync::Arc;

use kube_api_cel::Environment;
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::Counts;
use super::expression::{Conditions, Data, environment};
use super::matching::{Matched, Matching, Write};
use super::webhook::GROUP;
use crate::catalog::view::{KindName, Objects, View};
use crate::policy::auth::Authorizer;

use mutation::Mutations;
use params::{ParamKind, ParamRef};
use validation::Validations;

pub(super) use mutating::MutatingPolicies;
pub(super) use validating::ValidatingPolicies;

pub(super) const VALIDATING: &[KindName] =
    &[(GROUP, "validatingadmissionpolicies"), (GROUP, "validatingadmissionpolicybindings")];
pub(super) const MUTATING: &[KindName] =
    &[(GROUP, "mutatingadmissionpolicies"), (GROUP, "mutatingadmissionpolicybindings")];

/// A policy with what is particular to its kind, and where it applies.
#[derive(Debug)]
pub(super) struct Policy<R> {
    name: String,
    matching: Option<Matching>,
    environment: Environment,
    conditions: Conditions,
    /// Whether a write goes on when the policy cannot be evaluated.
    ignores_failures: bool,
    param: Option<ParamKind>,
    rules: R,
    bindings: Vec<Binding>,
    counts: Counts,
}

#[derive(Debug)]
struct Binding {
    name: String,
    matching: Option<Matching>,
    param: Option<ParamRef>,
    /// `Deny`, `Warn`, `Audit`.
    actions: Vec<String>,
}

/// What both kinds of policies need.
#[derive(Debug)]
pub(super) struct Policies<R> {
    pub(super) view: View<Vec<Policy<R>>>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// The mutating policies.
pub(super) fn mutations(objects: &Objects, counts: &Counts) -> Vec<Policy<Mutations>> {
    policies(objects, MUTATING, Mutations::new, counts)
}

/// The validating policies.
pub(super) fn validations(objects: &Objects, counts: &Counts) -> Vec<Policy<Validations>> {
    policies(objects, VALIDATING, Validations::new, counts)
}

/// The policies of one kind with their bindings, in the order of their names.
fn policies<R>(
    objects: &Objects,
    kinds: &[KindName],
    rules: fn(&Value, &Environment) -> R,
    counts: &Counts,
) -> Vec<Policy<R>> {
    let [policies, bindings] = kinds else { return Vec::new() };
    let bound = |name: &str| {
        let all = objects.of(bindings.0, bindings.1);
        all.filter(|binding| text(binding, "/spec/policyName") == name).map(Binding::new).collect()
    };
    let policy = |policy: &Value| {
        let name = meta(policy, "name");
        Policy::new(policy, rules, kinds == MUTATING, bound(name), counts.clone())
    };
    objects.of(policies.0, policies.1).map(policy).collect()
}

impl<R> Policy<R> {
    fn new(
        policy: &Value,
        rules: fn(&Value, &Environment) -> R,
        patches: bool,
        bindings: Vec<Binding>,
        counts: Counts,
    ) -> Self {
        let spec = policy.get("spec").unwrap_or(&Value::Null);
        let param = spec.get("paramKind").filter(|kind| kind.is_object()).map(ParamKind::new);
        let mut environment = environment(param.is_some());
        if patches {
            environment = environment.with_patches();
        }
        let variables = spec.get("variables").and_then(Value::as_array).into_iter().flatten();
        for variable in variables {
            // One that is wrong complains where it is used.
            let _ = environment.define(text(variable, "/name"), text(variable, "/expression"));
        }
        Self {
            name: meta(policy, "name").to_owned(),
            matching: spec.get("matchConstraints").filter(|of| of.is_object()).map(Matching::new),
            conditions: Conditions::new(&environment, spec.get("matchConditions")),
            ignores_failures: text(spec, "/failurePolicy") == "Ignore",
            param,
            rules: rules(spec, &environment),
            environment,
            bindings,
            counts,
        }
    }

    /// As what a write matches, if it does; an error is one of the policy.
    async fn matches(&self, write: &Write<'_>) -> Result<Option<Matched>, String> {
        let matching =
            self.matching.as_ref().ok_or("policy contained no match constraints, a required field")?;
        matching.matches(write, false).await.map_err(|error| error.to_string())
    }

    /// The data for each parameter with which a binding wants the policy evaluated.
    async fn data(
        &self,
        binding: &Binding,
        write: &Write<'_>,
        matched: &Matched,
    ) -> Result<Vec<Data>, String> {
        let text = |error: kube_api_schema::error::Error| error.to_string();
        if let Some(matching) = &binding.matching
            && matching.matches(write, true).await.map_err(text)?.is_none()
        {
            return Ok(Vec::new());
        }
        let params = params::collect(self.param.as_ref(), binding.param.as_ref(), write).await?;
        let mut all = Vec::with_capacity(params.len());
        for params in params {
            all.push(Data { params, ..Data::new(write, matched).await.map_err(text)? });
        }
        Ok(all)
    }

    /// Whether its conditions hold.
    async fn applies(
        &self,
        write: &Write<'_>,
        authorizer: &dyn Authorizer,
        data: &Data,
    ) -> Result<bool, String> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        let started = Instant::now();
        let holds = self.conditions.hold(authorizer, write.review.user, &self.environment, data).await;
        let labels = [self.name.as_str(), "policy", "validate", write.action.0];
        self.counts.condition(labels, started.elapsed(), &holds);
        holds
    }
}

impl Binding {
    fn new(binding: &Value) -> Self {
        let spec = binding.get("spec").unwrap_or(&Value::Null);
        let actions = spec.get("validationActions").and_then(Value::as_array).into_iter().flatten();
        Self {
            name: meta(binding, "name").to_owned(),
            matching: spec.get("matchResources").filter(|of| of.is_object()).map(Matching::new),
            param: spec.get("paramRef").filter(|of| of.is_object()).map(ParamRef::new),
            actions: actions.filter_map(|action| Some(action.as_str()?.to_owned())).collect(),
        }
    }
}
