//! Type-checks the CEL expressions of each `ValidatingAdmissionPolicy` against the resources it matches, and reports
//! the result in its status.
//!
//! The types of `object`, `oldObject` and `params` come from the API server's published OpenAPI schemas. `request` and
//! `namespaceObject` are untyped here. As upstream, wildcard groups, versions and resources are not checked.

mod schema;
#[cfg(test)]
mod tests;

use crate::Result;
use crate::runner::{Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use kube::api::ApiResource;
use kube_api_cel::{Environment, Type};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// More kinds than these are not looked at.
const MOST_KINDS: usize = 10;

/// The controller `validatingadmissionpolicy-status`.
#[derive(Debug)]
pub struct PolicyStatusController {
    informers: Arc<Informers>,
    policies: Informer<ValidatingAdmissionPolicy>,
}

/// A changed policy and its type-checking warnings.
#[derive(Debug)]
pub struct View {
    policy: Arc<ValidatingAdmissionPolicy>,
    warnings: Vec<ExpressionWarning>,
}

/// A kind that a policy is about.
#[derive(Debug)]
struct Subject {
    /// As warnings name it.
    name: String,
    of: Type,
}

impl PolicyStatusController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), policies: informers.get() }
    }

    /// The kinds that a policy is about, as far as the server knows them.
    async fn subjects(&self, spec: &ValidatingAdmissionPolicySpec) -> Result<Vec<Subject>> {
        let named = resources(spec);
        if named.is_empty() {
            return Ok(Vec::new());
        }
        let known = self.informers.resources().await?;
        let mut kinds: Vec<ApiResource> = Vec::new();
        for (group, version, plural) in named {
            let is_meant = |found: &&ApiResource| found.group == group && found.plural == plural;
            let found = known.resources.iter().map(|found| &found.resource).find(is_meant);
            kinds.extend(found.map(|found| ApiResource { version, ..found.clone() }));
        }
        kinds.sort_by(|a, b| (&a.group, &a.version, &a.kind).cmp(&(&b.group, &b.version, &b.kind)));
        let mut subjects = Vec::new();
        for kind in kinds.iter().take(MOST_KINDS) {
            let of = schema::find(&self.informers.client(), &kind.group, &kind.version, &kind.kind).await?;
            let place = if kind.group.is_empty() {
                kind.version.clone()
            } else {
                format!("{}/{}", kind.group, kind.version)
            };
            subjects.extend(of.map(|of| Subject { name: format!("{place}, Kind={}", kind.kind), of }));
        }
        Ok(subjects)
    }

    /// The type of a policy's parameters, if it has any that are known.
    async fn params(&self, spec: &ValidatingAdmissionPolicySpec) -> Result<Option<Type>> {
        let Some(params) = &spec.param_kind else { return Ok(None) };
        let place = params.api_version.as_deref().unwrap_or_default();
        let (group, version) = place.split_once('/').unwrap_or(("", place));
        schema::find(&self.informers.client(), group, version, params.kind.as_deref().unwrap_or_default())
            .await
    }
}

/// Group, version and plural of every resource that a policy names; none where it names them by a `*`.
fn resources(spec: &ValidatingAdmissionPolicySpec) -> BTreeSet<(String, String, String)> {
    let rules = spec.match_constraints.iter().flat_map(|matches| matches.resource_rules.iter().flatten());
    let all = |list: &Option<Vec<String>>| {
        let list = list.clone().unwrap_or_default();
        if list.iter().any(|word| word.contains('*')) { Vec::new() } else { list }
    };
    let mut found = BTreeSet::new();
    for rule in rules {
        let plain = |word: &&String| !word.contains(['*', '/']);
        for group in all(&rule.api_groups) {
            for version in all(&rule.api_versions) {
                let plurals = rule.resources.iter().flatten().filter(plain);
                found.extend(plurals.map(|plural| (group.clone(), version.clone(), plural.clone())));
            }
        }
    }
    found
}

fn environment(spec: &ValidatingAdmissionPolicySpec, of: &Type, params: Option<&Type>) -> Environment {
    let mut environment = Environment::new()
        .with("object", of.clone())
        .with("oldObject", of.clone())
        .with("request", Type::dynamic())
        .with("namespaceObject", Type::dynamic())
        .with("authorizer", Type::authorizer())
        .with("authorizer.requestResource", Type::resource_check());
    if spec.param_kind.is_some() {
        environment = environment.with("params", params.cloned().unwrap_or_else(Type::dynamic));
    }
    for variable in spec.variables.iter().flatten() {
        // One that is wrong has any type, and is the API server's to refuse.
        let _ = environment.define(&variable.name, &variable.expression);
    }
    environment
}

/// What is wrong with the expressions of a policy.
fn check(
    spec: &ValidatingAdmissionPolicySpec,
    subjects: &[Subject],
    params: Option<&Type>,
) -> Vec<ExpressionWarning> {
    let environments: Vec<(&str, Environment)> = subjects
        .iter()
        .map(|subject| (subject.name.as_str(), environment(spec, &subject.of, params)))
        .collect();
    let complain = |field_ref: String, expression: &str| {
        let wrong = environments.iter().filter_map(|(name, environment)| {
            environment.compile(expression).err().map(|error| format!("{name}: {error}\n"))
        });
        let wrong: Vec<String> = wrong.collect();
        (!wrong.is_empty()).then(|| ExpressionWarning { field_ref, warning: wrong.join("\n") })
    };
    let mut warnings = Vec::new();
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        let place = format!("spec.validations[{index}]");
        warnings.extend(complain(format!("{place}.expression"), &validation.expression));
        let message = validation.message_expression.as_deref().filter(|text| !text.is_empty());
        warnings.extend(message.and_then(|text| complain(format!("{place}.messageExpression"), text)));
    }
    warnings
}

impl Reconcile for PolicyStatusController {
    type View = View;

    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ValidatingAdmissionPolicy>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let seen = |policy: &Arc<ValidatingAdmissionPolicy>| {
            let seen = policy.status.as_ref().and_then(|status| status.observed_generation);
            seen.unwrap_or(0) >= policy.metadata.generation.unwrap_or(0)
        };
        let Some(policy) = self.policies.get(key).filter(|policy| !seen(policy)) else { return Ok(None) };
        let Some(spec) = &policy.spec else { return Ok(None) };
        let (subjects, params) = (self.subjects(spec).await?, self.params(spec).await?);
        let warnings = check(spec, &subjects, params.as_ref());
        Ok(Some(View { policy, warnings }))
    }

    fn plan(&self, View { policy, warnings }: &View, _: Timestamp) -> Plan {
        let checked = if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) };
        let meta = &policy.metadata;
        let body = json!({
            "metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version},
            "status": {"observedGeneration": meta.generation, "typeChecking": checked},
        });
        let patch = Patch { target: Target::of(policy.as_ref()), subresource: Some("status"), body };
        Plan::of(vec![patch.into()])
    }
}
