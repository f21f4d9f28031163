//! Constrained impersonation: one permission names the identity that a caller may impersonate, and another
//! the actions allowed under that identity.

use kube_api_http::request::Verb;
use kube_api_http::user::User;
use kube_api_values::names;

use super::{AUTHENTICATION_GROUP, ImpersonationRequest, authorize_all, parse_service_account};
use crate::policy::auth::{Authorizer, Request};

const NODE_NAME_KEY: &str = "authentication.kubernetes.io/node-name";

/// A mode of constrained impersonation, with the identity that is impersonated in it.
#[derive(Debug, Clone, Copy)]
enum Mode<'a> {
    /// The node that the caller's own pod runs on.
    AssociatedNode,
    ArbitraryNode {
        name: &'a str,
    },
    ServiceAccount {
        namespace: &'a str,
        name: &'a str,
    },
    /// Any user that is neither a node nor a service account.
    UserInfo {
        name: &'a str,
    },
}

impl Mode<'_> {
    /// Returns the mode's name, as it appears in verbs.
    fn name(self) -> &'static str {
        match self {
            Self::AssociatedNode => "associated-node",
            Self::ArbitraryNode { .. } => "arbitrary-node",
            Self::ServiceAccount { .. } => "serviceaccount",
            Self::UserInfo { .. } => "user-info",
        }
    }

    /// Returns the check that the caller may impersonate the identity.
    fn identity_check(self, caller: &User, verb: &str) -> Request {
        let check = |resource: &str, namespace: &str, name: &str| {
            Request::of_resource(caller, verb, [AUTHENTICATION_GROUP, resource, ""], namespace, name)
        };
        match self {
            Self::AssociatedNode => check("nodes", "", "*"),
            Self::ArbitraryNode { name } => check("nodes", "", name),
            Self::ServiceAccount { namespace, name } => check("serviceaccounts", namespace, name),
            Self::UserInfo { name } => check("users", "", name),
        }
    }

    /// Returns the check that the caller may make `request` while it impersonates in this mode.
    fn action_check(self, request: &Request) -> Request {
        let mut check = request.clone();
        check.info.verb =
            Verb::Http(format!("impersonate-on:{}:{}", self.name(), request.info.verb.as_str()));
        check
    }
}

/// Returns the node that a service account token's pod runs on.
pub(crate) fn associated_node(user: &User) -> Option<&str> {
    match user.extra.get(NODE_NAME_KEY)?.as_slice() {
        [node] if parse_service_account(&user.name).is_some() => Some(node),
        _ => None,
    }
}

impl ImpersonationRequest {
    /// Returns the constrained impersonation verb, such as `impersonate:user-info`, that allows the caller to
    /// make `request` as the impersonated user.
    pub(super) async fn authorize_constrained(
        &self,
        request: &Request,
        authorizer: &dyn Authorizer,
    ) -> Option<String> {
        let caller = &request.user;
        for mode in self.modes(caller) {
            let verb = format!("impersonate:{}", mode.name());
            let mut checks = vec![mode.action_check(request), mode.identity_check(caller, &verb)];
            checks.extend(self.attribute_checks(caller, &verb, AUTHENTICATION_GROUP));

            // A denial is not final: the next mode or unconstrained impersonation may allow the request.
            if authorize_all(checks, authorizer).await.is_ok() {
                return Some(verb);
            }
        }
        None
    }

    pub(super) fn node_name(&self) -> Option<&str> {
        self.user.strip_prefix("system:node:").filter(|name| names::dns1123_subdomain(name).is_empty())
    }

    /// Returns the impersonation modes that apply to this identity. Nodes and service accounts may not have
    /// custom groups, extras or a UID.
    fn modes(&self, caller: &User) -> Vec<Mode<'_>> {
        let is_name_only = self.groups.is_empty() && self.uid.is_empty() && self.extra.is_empty();

        let mut modes = Vec::new();
        if let Some(name) = self.node_name() {
            if is_name_only {
                if associated_node(caller) == Some(name) {
                    modes.push(Mode::AssociatedNode);
                }
                modes.push(Mode::ArbitraryNode { name });
            }
        } else if let Some((namespace, name)) = parse_service_account(&self.user) {
            if is_name_only {
                modes.push(Mode::ServiceAccount { namespace, name });
            }
        } else if self.has_valid_groups_and_extra() {
            modes.push(Mode::UserInfo { name: &self.user });
        }
        modes
    }

    /// Whether the groups and extras are allowed in `user-info` mode. An empty name would match all names in
    /// an authorization check, and `system:masters` bypasses every constraint.
    fn has_valid_groups_and_extra(&self) -> bool {
        if self.groups.iter().any(|group| group.is_empty() || group == "system:masters") {
            return false;
        }
        self.extra.iter().all(|(key, values)| is_valid_extra_key(key) && !values.iter().any(String::is_empty))
    }
}

/// Whether the key of an extra is a lower-case path with a domain prefix.
fn is_valid_extra_key(key: &str) -> bool {
    let Some((domain, path)) = key.split_once('/') else { return false };
    names::dns1123_subdomain(domain).is_empty() && !path.is_empty() && !key.contains(char::is_uppercase)
}
