//! Nobody grants more than they have.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{meta_mut, text};
use kube_api_schema::pointer::Reach;
use serde::Deserialize;
use serde_json::Value;

use super::covers::{described, missing, quoted};
use super::{GROUP, PolicyRule, Rights};
use crate::catalog::view::View;
use crate::policy::admission::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Question, RuleList};

/// Fields that the garbage collector changes, which give nobody anything.
const COLLECTED: [&str; 4] = ["ownerReferences", "finalizers", "managedFields", "resourceVersion"];

/// Refuses roles with rights that their author does not have, and bindings to such roles. Who may `escalate` roles, or `bind` this one,
/// and the group `system:masters` are free to.
#[derive(Debug)]
pub(crate) struct NoEscalation {
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) rights: View<Rights>,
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
        if old.is_some_and(|old| without_collected(old) == without_collected(object)) {
            return Ok(());
        }
        match object.get("roleRef") {
            Some(reference) => self.binding(review, reference, lookup).await,
            None => self.role(review, object, old).await,
        }
    }
}

impl NoEscalation {
    async fn role(&self, review: &Review<'_>, role: &Value, old: Option<&Value>) -> Result<()> {
        // As for any verb, `resourceNames` only match the name in the URL.
        let name = if old.is_some() || notes::is_addressed() { review.name } else { "" };
        if self.may(review, "escalate", &review.kind.plural, name).await {
            return Ok(());
        }
        self.covered(review, &rules(role)?)?;
        if [Some(role), old].into_iter().flatten().any(is_aggregated) {
            let everything = RuleList::everything().rules;
            let detail = "must have cluster-admin privileges to use the aggregationRule";
            self.covered(review, &everything).map_err(|_| Error::forbidden(review.target(), detail))?;
        }
        Ok(())
    }

    async fn binding(&self, review: &Review<'_>, reference: &Value, lookup: &dyn Lookup) -> Result<()> {
        let (plural, namespace) = match text(reference, "/kind") {
            "Role" => ("roles", review.namespace),
            _ => ("clusterroles", ""),
        };
        let name = text(reference, "/name");
        if self.may(review, "bind", plural, name).await {
            return Ok(());
        }
        // From the store: it may have been created a moment ago.
        let role = lookup.get(GROUP, plural, namespace, name).await?;
        let role = role.ok_or_else(|| Error::NotFound(Target::new(GROUP, plural, name)))?;
        self.covered(review, &rules(&role)?)
    }

    async fn may(&self, review: &Review<'_>, verb: &str, plural: &str, name: &str) -> bool {
        let question = Question::of_resource(review.user, verb, [GROUP, plural, ""], review.namespace, name);
        self.authorizer.judge(&question).await.is_allowed()
    }

    /// Refuses rules that the author's own do not cover.
    fn covered(&self, review: &Review<'_>, rules: &[PolicyRule]) -> Result<()> {
        let own = self.rights.get().list(review.user, review.namespace);
        let refuse = |detail: String| Error::forbidden(review.target(), detail);
        let missing = missing(&own.rules, rules).map_err(|error| refuse(error.to_string()))?;
        if missing.is_empty() {
            return Ok(());
        }
        let (user, groups, missing) = (&review.user.name, quoted(&review.user.groups), described(&missing));
        let mut detail = format!(
            "user {user:?} (groups={groups}) is attempting to grant RBAC permissions not currently held:\n{missing}"
        );
        if !own.error.is_empty() {
            detail = format!("{detail}; resolution errors: [{}]", own.error);
        }
        Err(refuse(detail))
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

fn without_collected(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = meta_mut(&mut object) {
        metadata.retain(|key, _| !COLLECTED.contains(&key.as_str()));
    }
    object
}
