//! Type-checks the CEL expressions of each `ValidatingAdmissionPolicy` against the resources it matches, and reports
//! the result in its status.
//!
//! The types of `object`, `oldObject` and `params` come from the API server's published OpenAPI schemas. As upstream,
//! wildcard groups, versions and resources are not checked.

mod schema;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::runner::{Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use kube::core::GroupVersionKind;
use kube_api_cel::{Environment, Type};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of kinds that a policy is type-checked against.
const MAX_KINDS_TO_CHECK: usize = 10;

/// The `validatingadmissionpolicy-status` controller, which reports CEL type-checking warnings in a policy's
/// status.
#[derive(Debug)]
pub(crate) struct PolicyStatusController {
    informers: Arc<Informers>,
    policies: Informer<ValidatingAdmissionPolicy>,
}

/// A changed policy and its type-checking warnings.
#[derive(Debug)]
pub(crate) struct PolicyStatusReconcileInput {
    policy: Arc<ValidatingAdmissionPolicy>,
    warnings: Vec<ExpressionWarning>,
}

/// A kind that a policy matches, with its CEL type.
#[derive(Debug)]
struct MatchedKind {
    /// The group, version and kind as printed in warnings.
    name: String,
    object_type: Type,
}

impl PolicyStatusController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { informers: informers.clone(), policies: informers.get() }
    }

    /// Returns the kinds that a policy matches and for which the API server publishes a schema.
    async fn matched_kinds(&self, spec: &ValidatingAdmissionPolicySpec) -> Result<Vec<MatchedKind>> {
        let named = matched_resources(spec);
        if named.is_empty() {
            return Ok(Vec::new());
        }

        let discovery = self.informers.resources().await?;
        let mut kinds = Vec::new();
        for NamedResource { group, version, plural } in named {
            // Discovery has one version of each resource, so the policy's version is not compared.
            let mut served = discovery.resources.iter().map(|found| &found.resource);
            if let Some(found) = served.find(|found| found.group == group && found.plural == plural) {
                kinds.push(GroupVersionKind { group, version, kind: found.kind.clone() });
            }
        }
        kinds.sort_by(|a, b| (&a.group, &a.version, &a.kind).cmp(&(&b.group, &b.version, &b.kind)));

        let mut matched = Vec::new();
        for kind in kinds.iter().take(MAX_KINDS_TO_CHECK) {
            if let Some(object_type) = schema::fetch_type(&self.informers.client(), kind).await? {
                let name = format!("{}, Kind={}", kind.api_version(), kind.kind);
                matched.push(MatchedKind { name, object_type });
            }
        }
        Ok(matched)
    }

    /// Returns the CEL type of a policy's `paramKind`, if it has one with a published schema.
    async fn params_type(&self, spec: &ValidatingAdmissionPolicySpec) -> Result<Option<Type>> {
        let Some(params) = &spec.param_kind else { return Ok(None) };
        let api_version = params.api_version.as_deref().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let kind = GroupVersionKind::gvk(group, version, params.kind.as_deref().unwrap_or_default());
        schema::fetch_type(&self.informers.client(), &kind).await
    }
}

/// A resource as a policy's rules name it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NamedResource {
    group: String,
    version: String,
    plural: String,
}

/// Returns the resources in a policy's rules, skipping wildcards and subresources.
fn matched_resources(spec: &ValidatingAdmissionPolicySpec) -> BTreeSet<NamedResource> {
    let rules = spec.match_constraints.as_ref().and_then(|matches| matches.resource_rules.as_deref());
    let mut found = BTreeSet::new();
    for rule in rules.unwrap_or_default() {
        let groups = rule.api_groups.as_deref().unwrap_or_default();
        let versions = rule.api_versions.as_deref().unwrap_or_default();
        if groups.iter().chain(versions).any(|name| name.contains('*')) {
            continue;
        }

        for plural in rule.resources.iter().flatten().filter(|name| !name.contains(['*', '/'])) {
            for group in groups {
                for version in versions {
                    found.insert(NamedResource {
                        group: group.clone(),
                        version: version.clone(),
                        plural: plural.clone(),
                    });
                }
            }
        }
    }
    found
}

fn cel_environment(
    spec: &ValidatingAdmissionPolicySpec,
    object_type: &Type,
    params: Option<&Type>,
) -> Environment {
    let mut environment = Environment::new()
        .with("object", object_type.clone())
        .with("oldObject", object_type.clone())
        .with("request", Type::admission_request())
        .with("namespaceObject", Type::admission_namespace())
        .with("authorizer", Type::authorizer())
        .with("authorizer.requestResource", Type::resource_check());
    if spec.param_kind.is_some() {
        environment = environment.with("params", params.cloned().unwrap_or_else(Type::dynamic));
    }
    for variable in spec.variables.iter().flatten() {
        // An invalid variable gets the dynamic type. Rejecting it is left to the API server.
        let _ = environment.define(&variable.name, &variable.expression);
    }
    environment
}

/// Type-checks a policy's expressions against each matched kind, and returns the warnings.
fn type_check(
    spec: &ValidatingAdmissionPolicySpec,
    matched: &[MatchedKind],
    params: Option<&Type>,
) -> Vec<ExpressionWarning> {
    let environments: Vec<(&str, Environment)> = matched
        .iter()
        .map(|matched_kind| {
            (matched_kind.name.as_str(), cel_environment(spec, &matched_kind.object_type, params))
        })
        .collect();

    let mut warnings = Vec::new();
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        if let Some(warning) = expression_warning(&environments, &validation.expression) {
            let field_ref = format!("spec.validations[{index}].expression");
            warnings.push(ExpressionWarning { field_ref, warning });
        }
        if let Some(expression) = &validation.message_expression
            && !expression.is_empty()
            && let Some(warning) = expression_warning(&environments, expression)
        {
            let field_ref = format!("spec.validations[{index}].messageExpression");
            warnings.push(ExpressionWarning { field_ref, warning });
        }
    }
    warnings
}

/// Compiles an expression in the environment of each named kind. Returns the text of the warning if any fails.
fn expression_warning(environments: &[(&str, Environment)], expression: &str) -> Option<String> {
    let mut errors = Vec::new();
    for (name, environment) in environments {
        if let Err(error) = environment.compile(expression) {
            errors.push(format!("{name}: {error}\n"));
        }
    }
    if errors.is_empty() { None } else { Some(errors.join("\n")) }
}

impl Reconcile for PolicyStatusController {
    type View = PolicyStatusReconcileInput;

    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ValidatingAdmissionPolicy>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<PolicyStatusReconcileInput>> {
        let Some(policy) = self.policies.get(key) else { return Ok(None) };
        let observed = policy.status.as_ref().and_then(|status| status.observed_generation);
        if observed.unwrap_or(0) >= policy.metadata.generation.unwrap_or(0) {
            return Ok(None);
        }

        let Some(spec) = &policy.spec else { return Ok(None) };
        let matched = self.matched_kinds(spec).await?;
        let params = self.params_type(spec).await?;
        let warnings = type_check(spec, &matched, params.as_ref());
        Ok(Some(PolicyStatusReconcileInput { policy, warnings }))
    }

    fn plan(
        &self,
        PolicyStatusReconcileInput { policy, warnings }: &PolicyStatusReconcileInput,
        _: Timestamp,
    ) -> Plan {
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
