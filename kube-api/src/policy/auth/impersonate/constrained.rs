//! Constrained impersonation: one permission names whom a caller may be, and another what it may do as them.

use kube_api_schema::names;
use kube_api_storage::request::Verb;
use kube_api_storage::user::User;

use super::{AUTHENTICATION, Wanted, account, first_refusal};
use crate::policy::auth::{Authorizer, Question};

const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// The node that the pod of a service account's token runs on.
pub(crate) fn associated_node(user: &User) -> Option<&str> {
    match user.extra.get(NODE_NAME)?.as_slice() {
        [node] if account(&user.name).is_some() => Some(node),
        _ => None,
    }
}

impl Wanted {
    /// The verb, such as `impersonate:user-info`, by which the sender of `request` may make it as this user.
    pub(super) async fn constraint(&self, request: &Question, authorizer: &dyn Authorizer) -> Option<String> {
        let caller = &request.attributes.user;
        for (mode, resource, namespace, name) in self.modes(caller) {
            let mut action = request.clone();
            let info = &mut action.attributes.info;
            info.verb = Verb::Http(format!("impersonate-on:{mode}:{}", info.verb.as_str()));
            let verb = format!("impersonate:{mode}");
            let identity =
                Question::of_resource(caller, &verb, [AUTHENTICATION, resource, ""], namespace, name);
            let questions = [action, identity].into_iter().chain(self.details(caller, &verb, AUTHENTICATION));
            if first_refusal(questions.collect(), authorizer).await.is_ok() {
                return Some(verb);
            }
        }
        None
    }

    pub(super) fn node(&self) -> Option<&str> {
        self.user.strip_prefix("system:node:").filter(|name| names::dns1123_subdomain(name).is_empty())
    }

    /// The modes that can grant this user, each with the resource, namespace and name to ask for. Nodes and service accounts have
    /// their own groups and nothing else.
    fn modes(&self, caller: &User) -> Vec<(&'static str, &'static str, &str, &str)> {
        let is_bare = self.groups.is_empty() && self.uid.is_empty() && self.extra.is_empty();
        match (self.node(), account(&self.user)) {
            (Some(node), _) if is_bare => {
                let own =
                    (associated_node(caller) == Some(node)).then_some(("associated-node", "nodes", "", "*"));
                own.into_iter().chain([("arbitrary-node", "nodes", "", node)]).collect()
            }
            (_, Some((namespace, name))) if is_bare => {
                vec![("serviceaccount", "serviceaccounts", namespace, name)]
            }
            (None, None) if self.is_ordinary() => vec![("user-info", "users", "", &self.user)],
            _ => Vec::new(),
        }
    }

    /// An empty name in a question would stand for all names, and `system:masters` is beyond every constraint.
    fn is_ordinary(&self) -> bool {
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
