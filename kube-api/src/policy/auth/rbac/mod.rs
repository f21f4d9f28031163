//! Rights from Roles, ClusterRoles and their bindings.
//!
//! [`Rights`] is what they mean at the moment, a value that a view compiles whenever one of them changes. No request reads the store to
//! learn what it may do, and a change counts without a restart. `defaults` has the roles that every cluster has, `aggregate` fills
//! those that are sums of others, and `escalation` keeps everybody from granting more than they have.

pub(crate) mod aggregate;
mod covers;
pub(crate) mod defaults;
mod escalation;
pub(crate) mod reconcile;
mod rights;
mod rule;

#[cfg(test)]
mod tests;

use async_trait::async_trait;
use kube_api_storage::user::User;

pub(crate) use defaults::role_rules;
pub(crate) use escalation::NoEscalation;
pub(crate) use rights::Rights;
pub use rule::PolicyRule;

use super::{Attributes, Authorizer, Decision, Question, RuleList, Verdict};
use crate::catalog::view::{KindName, View};

pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";

/// What rights are made of.
pub(crate) const KINDS: &[KindName] =
    &[(GROUP, "clusterroles"), (GROUP, "clusterrolebindings"), (GROUP, "roles"), (GROUP, "rolebindings")];

/// Decides by roles and bindings.
#[derive(Debug, Clone)]
pub(crate) struct Rbac(pub(crate) View<Rights>);

#[async_trait]
impl Authorizer for Rbac {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.0.get().judge(attributes).into()
    }

    async fn judge(&self, question: &Question) -> Verdict {
        self.0.get().judge(&question.attributes)
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        self.0.get().list(user, namespace)
    }
}
