//! Constrained impersonation: one permission names the identity that a caller may impersonate, and another
//! the actions allowed under that identity.

use kube_api_http::request::Verb;
use kube_api_http::user::User;
use kube_api_values::names;

use super::{AUTHENTICATION_GROUP, ImpersonationRequest, authorize_all, parse_service_account};
use crate::policy::auth::{Authorizer, Request};

const NODE_NAME_KEY: &str = "authentication.kubernetes.io/node-name";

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
        for (mode, resource, namespace, name) in self.modes(caller) {
            let mut action = request.clone();
            let info = &mut action.info;
            info.verb = Verb::Http(format!("impersonate-on:{mode}:{}", info.verb.as_str()));
            let verb = format!("impersonate:{mode}");
            let identity =
                Request::of_resource(caller, &verb, [AUTHENTICATION_GROUP, resource, ""], namespace, name);
            let checks = [action, identity].into_iter().chain(self.attribute_checks(
                caller,
                &verb,
                AUTHENTICATION_GROUP,
            ));
            if authorize_all(checks.collect(), authorizer).await.is_ok() {
                return Some(verb);
            }
        }
        None
    }

    pub(super) fn node_name(&self) -> Option<&str> {
        self.user.strip_prefix("system:node:").filter(|name| names::dns1123_subdomain(name).is_empty())
    }

    /// Returns the impersonation modes that apply to this identity, each with the resource, namespace and
    /// name to authorize. Nodes and service accounts may not have custom groups, extras or a UID.
    fn modes(&self, caller: &User) -> Vec<(&'static str, &'static str, &str, &str)> {
        let is_name_only = self.groups.is_empty() && self.uid.is_empty() && self.extra.is_empty();
        match (self.node_name(), parse_service_account(&self.user)) {
            (Some(node), _) if is_name_only => {
                let associated =
                    (associated_node(caller) == Some(node)).then_some(("associated-node", "nodes", "", "*"));
                associated.into_iter().chain([("arbitrary-node", "nodes", "", node)]).collect()
            }
            (_, Some((namespace, name))) if is_name_only => {
                vec![("serviceaccount", "serviceaccounts", namespace, name)]
            }
            (None, None) if self.has_valid_groups_and_extra() => vec![("user-info", "users", "", &self.user)],
            _ => Vec::new(),
        }
    }

    /// Whether the groups and extras are allowed in `user-info` mode. An empty name would match all names in
    /// an authorization check, and `system:masters` bypasses every constraint.
    fn has_valid_groups_and_extra(&self) -> bool {
        let is_key = |key: &str| {
            let is_prefixed = |(domain, rest): (&str, &str)| {
                names::dns1123_subdomain(domain).is_empty() && !rest.is_empty()
            };
            key.split_once('/').is_some_and(is_prefixed) && !key.contains(char::is_uppercase)
        };
        self.groups.iter().all(|group| !group.is_empty() && group != "system:masters")
            && self
                .extra
                .iter()
                .all(|(key, values)| is_key(key) && values.iter().all(|value| !value.is_empty()))
    }
}
