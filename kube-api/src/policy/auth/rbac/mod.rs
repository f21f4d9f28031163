//! The RBAC authorizer: permissions from Roles, ClusterRoles and their bindings.
//!
//! [`RbacIndex`] is rebuilt from the watch caches whenever a role or binding changes. Authorization therefore
//! never reads the store, and changes apply without a restart. `defaults` holds the bootstrap roles,
//! `aggregate` fills in aggregated ClusterRoles, and `escalation` prevents privilege escalation.

pub(crate) mod aggregate;
mod covers;
pub(crate) mod defaults;
mod escalation;
mod index;
pub(crate) mod reconcile;
mod rule;

#[cfg(test)]
mod tests;

use async_trait::async_trait;
use kube_api_http::user::User;

pub(crate) use defaults::role_rules;
pub(crate) use escalation::NoEscalation;
pub(crate) use index::RbacIndex;
pub use rule::PolicyRule;

use super::{Authorizer, Decision, Request, RuleList};
use crate::catalog::view::{MaterializedView, StaticGroupResource};

pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";

/// The resources that the RBAC index is built from.
pub(crate) const KINDS: &[StaticGroupResource] =
    &[(GROUP, "clusterroles"), (GROUP, "clusterrolebindings"), (GROUP, "roles"), (GROUP, "rolebindings")];

/// Authorizes requests by RBAC roles and bindings.
#[derive(Debug, Clone)]
pub(crate) struct RbacAuthorizer(pub(crate) MaterializedView<RbacIndex>);

#[async_trait]
impl Authorizer for RbacAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        self.0.get().authorize(request)
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        self.0.get().rules_for(user, namespace)
    }
}
