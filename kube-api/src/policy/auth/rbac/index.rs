//! Indexes RBAC roles and bindings by subject.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_http::user::User;
use serde::Deserialize;

use super::rule::list;
use super::{GROUP, PolicyRule};
use crate::catalog::view::WatchedObjects;
use crate::policy::auth::{Decision, Request, RuleList, format_error_list};

/// RBAC permissions indexed by subject, so that the cost of a decision does not grow with the number of bindings.
#[derive(Debug, Default)]
pub(crate) struct RbacIndex {
    cluster_wide: GrantsBySubject,
    by_namespace: HashMap<Box<str>, GrantsBySubject>,
}

/// The RBAC rules bound to each subject, in the cluster or in one namespace. Service accounts are in `users`,
/// under their full usernames.
#[derive(Debug, Default)]
struct GrantsBySubject {
    users: HashMap<Box<str>, Vec<BindingGrant>>,
    groups: HashMap<Box<str>, Vec<BindingGrant>>,
}

/// The rules that one binding grants to one subject.
#[derive(Debug)]
struct BindingGrant {
    /// The reason reported when this grant allows a request.
    reason: Arc<str>,
    /// The role's rules, or the error from resolving the `roleRef`.
    rules: Result<Arc<[PolicyRule]>, Arc<RoleRefError>>,
}

/// The reason why a binding's `roleRef` cannot be resolved. Decisions and rule lists report its message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum RoleRefError {
    #[error("unsupported role reference kind: {kind:?}")]
    UnsupportedKind { kind: String },
    #[error("{resource}.{GROUP} {name:?} not found")]
    NotFound { resource: &'static str, name: String },
}

#[derive(Debug, Deserialize)]
struct RbacObjectMeta<'o> {
    name: &'o str,
    #[serde(default)]
    namespace: &'o str,
}

#[derive(Debug, Deserialize)]
struct RbacRole<'o> {
    #[serde(borrow)]
    metadata: RbacObjectMeta<'o>,
    #[serde(default, deserialize_with = "list")]
    rules: Vec<PolicyRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RbacBinding<'o> {
    #[serde(borrow)]
    metadata: RbacObjectMeta<'o>,
    #[serde(borrow)]
    role_ref: RoleRef<'o>,
    #[serde(borrow, default, deserialize_with = "list")]
    subjects: Vec<RbacSubject<'o>>,
}

#[derive(Debug, Deserialize)]
struct RoleRef<'o> {
    kind: &'o str,
    name: &'o str,
}

#[derive(Debug, Deserialize)]
struct RbacSubject<'o> {
    kind: &'o str,
    name: &'o str,
    #[serde(default)]
    namespace: &'o str,
}

/// Rules by role namespace and name. The namespace is empty for ClusterRoles.
type RulesByRole<'o> = HashMap<(&'o str, &'o str), Arc<[PolicyRule]>>;

impl RbacIndex {
    pub(crate) fn new(objects: &WatchedObjects) -> Self {
        let mut roles = RulesByRole::new();
        for plural in ["clusterroles", "roles"] {
            for RbacRole { metadata, rules } in objects.parse_each(GROUP, plural, RbacRole::deserialize) {
                roles.insert((metadata.namespace, metadata.name), rules.into());
            }
        }

        let mut index = Self::default();
        for plural in ["clusterrolebindings", "rolebindings"] {
            for binding in objects.parse_each(GROUP, plural, RbacBinding::deserialize) {
                index.add_binding(&binding, &roles);
            }
        }
        index
    }

    fn add_binding(&mut self, binding: &RbacBinding<'_>, roles: &RulesByRole<'_>) {
        let namespace = binding.metadata.namespace;
        let rules = binding.role_ref.rules(namespace, roles).map_err(Arc::new);
        let scope = if namespace.is_empty() {
            &mut self.cluster_wide
        } else {
            self.by_namespace.entry(namespace.into()).or_default()
        };

        for subject in &binding.subjects {
            // A ServiceAccount subject defaults to the binding's namespace, and matches nobody without one.
            let subject_namespace = if subject.namespace.is_empty() { namespace } else { subject.namespace };
            let (map, key) = match subject.kind {
                "User" => (&mut scope.users, subject.name.to_owned()),
                "Group" => (&mut scope.groups, subject.name.to_owned()),
                "ServiceAccount" if !subject_namespace.is_empty() => {
                    (&mut scope.users, format!("system:serviceaccount:{subject_namespace}:{}", subject.name))
                }
                _ => continue,
            };
            let grant =
                BindingGrant { reason: binding.reason(subject, subject_namespace), rules: rules.clone() };
            map.entry(key.into()).or_default().push(grant);
        }
    }

    /// Returns the rules that bindings grant to a user, cluster-wide and in one namespace.
    fn grants<'r>(&'r self, user: &'r User, namespace: &str) -> impl Iterator<Item = &'r BindingGrant> {
        let scopes = std::iter::once(&self.cluster_wide).chain(self.by_namespace.get(namespace));
        scopes.flat_map(|scope| {
            let groups = user.groups.iter().filter_map(|group| scope.groups.get(group.as_str()));
            scope.users.get(user.name.as_str()).into_iter().chain(groups).flatten()
        })
    }

    /// Authorizes a request. If it is not allowed, the reason lists the roles that could not be resolved.
    pub(crate) fn authorize(&self, request: &Request) -> Decision {
        let Request { user, info, .. } = request;
        let mut errors = Vec::new();
        for grant in self.grants(user, &info.namespace) {
            match &grant.rules {
                Ok(rules) if rules.iter().any(|rule| rule.allows(info)) => {
                    return Decision::Allow(Arc::clone(&grant.reason));
                }
                Ok(_) => {}
                Err(error) => errors.push(&**error),
            }
        }

        if errors.is_empty() {
            return Decision::NoOpinion(Arc::default());
        }
        Decision::NoOpinion(format!("RBAC: {}", join_errors(errors)).into())
    }

    /// Returns all rules that apply to a user in a namespace.
    pub(crate) fn rules_for(&self, user: &User, namespace: &str) -> RuleList {
        let mut list = RuleList::default();
        let mut errors = Vec::new();
        for grant in self.grants(user, namespace) {
            match &grant.rules {
                Ok(rules) => list.rules.extend(rules.iter().cloned()),
                Err(error) => errors.push(&**error),
            }
        }
        if !errors.is_empty() {
            list.error = join_errors(errors);
        }
        list
    }
}

/// Deduplicates and joins errors in the format of upstream's aggregate error.
fn join_errors(errors: Vec<&RoleRefError>) -> String {
    let mut distinct = Vec::new();
    for error in errors {
        if !distinct.contains(&error) {
            distinct.push(error);
        }
    }
    format_error_list(&distinct)
}

impl RoleRef<'_> {
    /// Returns the rules of the role that a binding in `namespace` refers to.
    fn rules(&self, namespace: &str, roles: &RulesByRole<'_>) -> Result<Arc<[PolicyRule]>, RoleRefError> {
        let (found, resource) = match self.kind {
            "ClusterRole" => (roles.get(&("", self.name)), "clusterrole"),
            // Without a namespace, the lookup would find the ClusterRole of the same name.
            "Role" if namespace.is_empty() => (None, "role"),
            "Role" => (roles.get(&(namespace, self.name)), "role"),
            other => return Err(RoleRefError::UnsupportedKind { kind: other.to_owned() }),
        };
        found.cloned().ok_or_else(|| RoleRefError::NotFound { resource, name: self.name.to_owned() })
    }
}

impl RbacBinding<'_> {
    /// Returns the reason for a request that this binding allows to `subject`.
    fn reason(&self, subject: &RbacSubject<'_>, subject_namespace: &str) -> Arc<str> {
        let name = self.metadata.name;
        let namespace = self.metadata.namespace;
        let binding = match namespace {
            "" => format!("ClusterRoleBinding {name:?}"),
            _ => format!("RoleBinding {:?}", format!("{name}/{namespace}")),
        };
        let to = match subject.kind {
            "ServiceAccount" => format!("{}/{subject_namespace}", subject.name),
            _ => subject.name.to_owned(),
        };
        let RoleRef { kind, name } = &self.role_ref;
        format!("RBAC: allowed by {binding} of {kind} {name:?} to {} {to:?}", subject.kind).into()
    }
}
