//! The union authorizer, the authorization modes, and the trivial authorizers.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::user::User;

use super::{Authorizer, ConfigurationError, Decision, Request, RuleList};

/// A built-in authorizer, by its name in upstream's `--authorization-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AuthorizationMode {
    /// `Node`: authorizes each kubelet for its own node and for the objects that the node's pods reference.
    Node,
    /// `RBAC`: authorizes by Roles, ClusterRoles and their bindings.
    Rbac,
    /// `AlwaysAllow`: allows every request.
    AlwaysAllow,
    /// `AlwaysDeny`: allows no request, except from the group `system:masters`.
    AlwaysDeny,
}

impl FromStr for AuthorizationMode {
    type Err = ConfigurationError;

    fn from_str(name: &str) -> Result<Self, ConfigurationError> {
        match name {
            "Node" => Ok(Self::Node),
            "RBAC" => Ok(Self::Rbac),
            "AlwaysAllow" => Ok(Self::AlwaysAllow),
            "AlwaysDeny" => Ok(Self::AlwaysDeny),
            _ => Err(ConfigurationError::UnknownName(format!(
                "unknown authorization mode {name:?}: expected Node, RBAC, AlwaysAllow or AlwaysDeny"
            ))),
        }
    }
}

impl AuthorizationMode {
    /// Returns the authorizer for a mode that needs no cluster state.
    pub(super) fn stateless_authorizer(self) -> Option<Arc<dyn Authorizer>> {
        match self {
            Self::AlwaysAllow => Some(Arc::new(ConstantAuthorizer::Allow)),
            Self::AlwaysDeny => Some(Arc::new(ConstantAuthorizer::Deny)),
            Self::Node | Self::Rbac => None,
        }
    }
}

impl fmt::Display for AuthorizationMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "Node",
            Self::Rbac => "RBAC",
            Self::AlwaysAllow => "AlwaysAllow",
            Self::AlwaysDeny => "AlwaysDeny",
        })
    }
}

/// Tries authorizers in order until one allows or denies. If none does, their reasons are joined, one per line.
#[derive(Debug)]
pub(crate) struct UnionAuthorizer(pub(crate) Vec<Arc<dyn Authorizer>>);

#[async_trait]
impl Authorizer for UnionAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let mut reasons: Vec<Arc<str>> = Vec::new();
        for authorizer in &self.0 {
            match authorizer.authorize(request).await {
                Decision::NoOpinion(reason) if reason.is_empty() => {}
                Decision::NoOpinion(reason) => reasons.push(reason),
                decided => return decided,
            }
        }
        Decision::NoOpinion(reasons.join("\n").into())
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let mut all = RuleList::default();
        for authorizer in &self.0 {
            let mut list = authorizer.rules(user, namespace).await;
            list.rules.retain(|rule| !all.rules.contains(rule));
            all.rules.append(&mut list.rules);
            all.is_incomplete |= list.is_incomplete;

            if !all.error.is_empty() && !list.error.is_empty() {
                all.error.push_str(", ");
            }
            all.error.push_str(&list.error);
        }
        all
    }
}

/// Allows every request from the group `system:masters`, which includes the server's own internal clients.
#[derive(Debug)]
pub(crate) struct PrivilegedGroupAuthorizer;

#[async_trait]
impl Authorizer for PrivilegedGroupAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        if request.user.is_in("system:masters") {
            Decision::Allow(Arc::default())
        } else {
            Decision::NoOpinion(Arc::default())
        }
    }

    /// Returns no rules, and leaves listing the permissions of `system:masters` to the other authorizers.
    async fn rules(&self, _user: &User, _namespace: &str) -> RuleList {
        RuleList::default()
    }
}

/// An authorizer that gives the same decision for every request.
#[derive(Debug)]
pub(crate) enum ConstantAuthorizer {
    Allow,
    Deny,
}

#[async_trait]
impl Authorizer for ConstantAuthorizer {
    async fn authorize(&self, _request: &Request) -> Decision {
        match self {
            Self::Allow => Decision::Allow(Arc::default()),
            Self::Deny => Decision::NoOpinion("Everything is forbidden.".into()),
        }
    }

    async fn rules(&self, _user: &User, _namespace: &str) -> RuleList {
        match self {
            Self::Allow => RuleList::everything(),
            Self::Deny => RuleList::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An authorizer that returns a fixed decision.
    #[derive(Debug)]
    struct FixedAuthorizer(Decision);

    #[async_trait]
    impl Authorizer for FixedAuthorizer {
        async fn authorize(&self, _request: &Request) -> Decision {
            self.0.clone()
        }
    }

    #[tokio::test]
    async fn union_authorizer_returns_first_allow_or_deny() {
        let allow = Decision::Allow("a".into());
        let deny = Decision::Deny("b".into());
        let no_opinion = |reason: &str| Decision::NoOpinion(reason.into());
        let cases = [
            (vec![], no_opinion("")),
            (vec![no_opinion("x"), no_opinion(""), no_opinion("y")], no_opinion("x\ny")),
            (vec![no_opinion("x"), allow.clone(), deny.clone()], allow.clone()),
            (vec![no_opinion("x"), deny.clone(), allow], deny),
        ];
        let request = Request::of_path(&User::anonymous(), "get", "/");
        for (decisions, expected) in cases {
            let chain = decisions
                .into_iter()
                .map(|decision| Arc::new(FixedAuthorizer(decision)) as Arc<dyn Authorizer>);
            assert_eq!(UnionAuthorizer(chain.collect()).authorize(&request).await, expected);
        }
    }

    #[test]
    fn authorization_mode_names_match_upstream() {
        for name in ["Node", "RBAC", "AlwaysAllow", "AlwaysDeny"] {
            assert_eq!(name.parse::<AuthorizationMode>().unwrap().to_string(), name);
        }
        assert!("rbac".parse::<AuthorizationMode>().is_err());
    }
}
