//! Several authorizers as one, and the simplest ones.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_storage::user::User;

use super::{Attributes, Authorizer, Decision, Question, RuleList, Verdict};

/// An authorizer that the server brings along, under the name that upstream's flag `--authorization-mode` knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AuthorizationMode {
    /// `Node`: what the agents of nodes may do, each for its own node and what the pods there refer to.
    Node,
    /// `RBAC`: what Roles, ClusterRoles and their bindings say.
    Rbac,
    /// `AlwaysAllow`: everybody may do everything.
    AlwaysAllow,
    /// `AlwaysDeny`: nobody but the group `system:masters` may do anything.
    AlwaysDeny,
}

/// Another word than the name of a mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown authorization mode {0:?}: expected Node, RBAC, AlwaysAllow or AlwaysDeny")]
pub struct UnknownMode(String);

const NAMES: [(&str, AuthorizationMode); 4] = [
    ("Node", AuthorizationMode::Node),
    ("RBAC", AuthorizationMode::Rbac),
    ("AlwaysAllow", AuthorizationMode::AlwaysAllow),
    ("AlwaysDeny", AuthorizationMode::AlwaysDeny),
];

impl FromStr for AuthorizationMode {
    type Err = UnknownMode;

    fn from_str(name: &str) -> Result<Self, UnknownMode> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, mode)| *mode).ok_or_else(|| UnknownMode(name.to_owned()))
    }
}

impl AuthorizationMode {
    /// The authorizer of a mode that needs to know nothing of the cluster.
    pub(super) fn at_any_time(self) -> Option<Arc<dyn Authorizer>> {
        match self {
            Self::AlwaysAllow => Some(Arc::new(Always::Allow)),
            Self::AlwaysDeny => Some(Arc::new(Always::Deny)),
            Self::Node | Self::Rbac => None,
        }
    }
}

impl fmt::Display for AuthorizationMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES.iter().find(|(_, mode)| mode == self).map_or("", |(name, _)| name))
    }
}

/// Asks one after another until somebody says yes or no. Their reasons are told together, a line each.
#[derive(Debug)]
pub(crate) struct Chain(pub(crate) Vec<Arc<dyn Authorizer>>);

#[async_trait]
impl Authorizer for Chain {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.judge(&Question::new(attributes.clone())).await.into()
    }

    async fn judge(&self, question: &Question) -> Verdict {
        let mut reasons: Vec<Arc<str>> = Vec::new();
        for authorizer in &self.0 {
            match authorizer.judge(question).await {
                Verdict::NoOpinion(reason) if reason.is_empty() => {}
                Verdict::NoOpinion(reason) => reasons.push(reason),
                decided => return decided,
            }
        }
        Verdict::NoOpinion(reasons.join("\n").into())
    }

    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let mut all = RuleList::default();
        for authorizer in &self.0 {
            let list = authorizer.rules(user, namespace).await;
            let is_new = |rule: &_| !all.rules.contains(rule);
            let new: Vec<_> = list.rules.into_iter().filter(is_new).collect();
            all.rules.extend(new);
            all.is_incomplete |= list.is_incomplete;
            if !list.error.is_empty() {
                let comma = if all.error.is_empty() { "" } else { ", " };
                all.error = format!("{}{comma}{}", all.error, list.error);
            }
        }
        all
    }
}

/// Lets the members of `system:masters` do everything, since the server's own callers are among them.
#[derive(Debug)]
pub(crate) struct Masters;

#[async_trait]
impl Authorizer for Masters {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        match attributes.user.is_in("system:masters") {
            true => Decision::Allow,
            false => Decision::NoOpinion(String::new()),
        }
    }

    /// Their rights are listed by whoever else grants them.
    async fn rules(&self, _user: &User, _namespace: &str) -> RuleList {
        RuleList::default()
    }
}

/// Says the same to everybody.
#[derive(Debug)]
pub(crate) enum Always {
    Allow,
    Deny,
}

#[async_trait]
impl Authorizer for Always {
    async fn authorize(&self, _attributes: &Attributes) -> Decision {
        match self {
            Self::Allow => Decision::Allow,
            Self::Deny => Decision::NoOpinion("Everything is forbidden.".to_owned()),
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

    /// Says what it is told to.
    #[derive(Debug)]
    struct Says(Verdict);

    #[async_trait]
    impl Authorizer for Says {
        async fn authorize(&self, _attributes: &Attributes) -> Decision {
            self.0.clone().into()
        }

        async fn judge(&self, _question: &Question) -> Verdict {
            self.0.clone()
        }
    }

    #[tokio::test]
    async fn the_first_who_knows_decides() {
        let (yes, no) = (Verdict::Allow("a".into()), Verdict::Deny("b".into()));
        let nothing = |reason: &str| Verdict::NoOpinion(reason.into());
        let cases = [
            (vec![], nothing("")),
            (vec![nothing("x"), nothing(""), nothing("y")], nothing("x\ny")),
            (vec![nothing("x"), yes.clone(), no.clone()], yes.clone()),
            (vec![nothing("x"), no.clone(), yes], no),
        ];
        let question = Question::of_path(&User::anonymous(), "get", "/");
        for (verdicts, expected) in cases {
            let chain = verdicts.into_iter().map(|verdict| Arc::new(Says(verdict)) as Arc<dyn Authorizer>);
            assert_eq!(Chain(chain.collect()).judge(&question).await, expected);
        }
    }

    #[test]
    fn modes_have_upstream_s_names() {
        for name in ["Node", "RBAC", "AlwaysAllow", "AlwaysDeny"] {
            assert_eq!(name.parse::<AuthorizationMode>().unwrap().to_string(), name);
        }
        assert!("rbac".parse::<AuthorizationMode>().is_err());
    }
}
