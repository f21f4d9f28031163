//! RBAC privilege escalation prevention: users cannot grant permissions that they do not hold.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{meta_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde::Deserialize;
use serde_json::Value;

use super::covers::{format_quoted_list, format_rules, uncovered_rules};
use super::{GROUP, PolicyRule, RbacIndex};
use crate::catalog::view::MaterializedView;
use crate::policy::admission::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Request, RuleList};

/// Metadata fields that the garbage collector updates. Changing them grants no permissions.
const GC_FIELDS: [&str; 4] = ["ownerReferences", "finalizers", "managedFields", "resourceVersion"];

/// Rejects roles with permissions that the requester does not hold, and bindings to such roles. Exempts
/// `system:masters` and users with the `escalate` or `bind` verb on the role.
#[derive(Debug)]
pub(crate) struct NoEscalation {
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) rbac_index: MaterializedView<RbacIndex>,
}

#[async_trait]
impl Admission for NoEscalation {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.kind.group == GROUP
            && review.operation != Operation::Delete
            && !review.user.is_in("system:masters")
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };
        if old.is_some_and(|old| without_gc_fields(old) == without_gc_fields(object)) {
            return Ok(());
        }
        match object.get("roleRef") {
            Some(reference) => self.validate_binding(review, reference, lookup).await,
            None => self.validate_role(review, object, old).await,
        }
    }
}

impl NoEscalation {
    async fn validate_role(&self, review: &Review<'_>, role: &Value, old: Option<&Value>) -> Result<()> {
        // For `escalate`, as for any verb, `resourceNames` only match the name in the request URL.
        let name = if review.context.has_name_in_url { review.name } else { "" };
        if self.is_authorized(review, "escalate", &review.kind.plural, name).await {
            return Ok(());
        }
        self.confirm_no_escalation(review, &rules(role)?)?;

        // An aggregation rule can select any role, so only a user with every permission may use one.
        if is_aggregated(role) || old.is_some_and(is_aggregated) {
            let everything = RuleList::everything().rules;
            if self.confirm_no_escalation(review, &everything).is_err() {
                let detail = "must have cluster-admin privileges to use the aggregationRule";
                return Err(Error::forbidden(review.target(), detail));
            }
        }
        Ok(())
    }

    async fn validate_binding(
        &self,
        review: &Review<'_>,
        reference: &Value,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let (plural, namespace) = match text(reference, "/kind") {
            "Role" => ("roles", review.namespace),
            _ => ("clusterroles", ""),
        };
        let name = text(reference, "/name");
        if self.is_authorized(review, "bind", plural, name).await {
            return Ok(());
        }
        // Read the bound role from the store, because it may have just been created.
        let role = lookup.get(GROUP, plural, namespace, name).await?;
        let role = role.ok_or_else(|| Error::NotFound(Target::new(GROUP, plural, name)))?;
        self.confirm_no_escalation(review, &rules(&role)?)
    }

    async fn is_authorized(&self, review: &Review<'_>, verb: &str, plural: &str, name: &str) -> bool {
        let request = Request::of_resource(review.user, verb, [GROUP, plural, ""], review.namespace, name);
        self.authorizer.authorize(&request).await.is_allowed()
    }

    /// Rejects rules that the requester's own rules do not cover.
    fn confirm_no_escalation(&self, review: &Review<'_>, rules: &[PolicyRule]) -> Result<()> {
        let own = self.rbac_index.get().rules_for(review.user, review.namespace);
        let missing = uncovered_rules(&own.rules, rules)
            .map_err(|error| Error::forbidden(review.target(), error.to_string()))?;
        if missing.is_empty() {
            return Ok(());
        }

        let user = &review.user.name;
        let groups = format_quoted_list(&review.user.groups);
        let missing = format_rules(&missing);
        let mut detail = format!(
            "user {user:?} (groups={groups}) is attempting to grant RBAC permissions not currently held:\n{missing}"
        );
        if !own.error.is_empty() {
            detail = format!("{detail}; resolution errors: [{}]", own.error);
        }
        Err(Error::forbidden(review.target(), detail))
    }
}

fn rules(role: &Value) -> Result<Vec<PolicyRule>> {
    let rules = Option::deserialize(&role["rules"]).map_err(Error::internal)?;
    Ok(rules.unwrap_or_default())
}

fn is_aggregated(role: &Value) -> bool {
    let selectors = role.at("/aggregationRule/clusterRoleSelectors").and_then(Value::as_array);
    selectors.is_some_and(|selectors| !selectors.is_empty())
}

fn without_gc_fields(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = meta_mut(&mut object) {
        metadata.retain(|key, _| !GC_FIELDS.contains(&key.as_str()));
    }
    object
}
