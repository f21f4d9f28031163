//! Bindings and roles as what each subject may do.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_storage::user::User;
use serde::Deserialize;

use super::rule::list;
use super::{GROUP, PolicyRule};
use crate::catalog::view::Objects;
use crate::policy::auth::{Attributes, RuleList, Verdict};

/// Who may do what, by subject, so that a decision costs as much with thousands of bindings as with a few.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    everywhere: Subjects,
    within: HashMap<Box<str>, Subjects>,
}

/// What is granted in one place. Service accounts are among the users, by their whole names.
#[derive(Debug, Default)]
struct Subjects {
    users: HashMap<Box<str>, Vec<Grant>>,
    groups: HashMap<Box<str>, Vec<Grant>>,
}

/// What one binding gives to one subject.
#[derive(Debug)]
struct Grant {
    /// The reason that is told for a yes.
    source: Arc<str>,
    /// The rules of the role, or why there are none.
    rules: Result<Arc<[PolicyRule]>, Arc<str>>,
}

#[derive(Debug, Deserialize)]
struct Metadata<'o> {
    name: &'o str,
    #[serde(default)]
    namespace: &'o str,
}

#[derive(Debug, Deserialize)]
struct Role<'o> {
    #[serde(borrow)]
    metadata: Metadata<'o>,
    #[serde(default, deserialize_with = "list")]
    rules: Vec<PolicyRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding<'o> {
    #[serde(borrow)]
    metadata: Metadata<'o>,
    #[serde(borrow)]
    role_ref: RoleRef<'o>,
    #[serde(borrow, default, deserialize_with = "list")]
    subjects: Vec<Subject<'o>>,
}

#[derive(Debug, Deserialize)]
struct RoleRef<'o> {
    kind: &'o str,
    name: &'o str,
}

#[derive(Debug, Deserialize)]
struct Subject<'o> {
    kind: &'o str,
    name: &'o str,
    #[serde(default)]
    namespace: &'o str,
}

/// Rules by the namespace and name of their role; cluster roles have no namespace.
type Roles<'o> = HashMap<(&'o str, &'o str), Arc<[PolicyRule]>>;

impl Rights {
    pub(crate) fn new(objects: &Objects) -> Self {
        let mut roles = Roles::new();
        for plural in ["clusterroles", "roles"] {
            let found = objects.read(GROUP, plural, Role::deserialize);
            roles.extend(found.map(|Role { metadata: m, rules }| ((m.namespace, m.name), rules.into())));
        }
        let mut rights = Self::default();
        for plural in ["clusterrolebindings", "rolebindings"] {
            for binding in objects.read(GROUP, plural, Binding::deserialize) {
                rights.bind(&binding, &roles);
            }
        }
        rights
    }

    fn bind(&mut self, binding: &Binding<'_>, roles: &Roles<'_>) {
        let namespace = binding.metadata.namespace;
        let rules = binding.role_ref.rules(namespace, roles);
        let place = if namespace.is_empty() {
            &mut self.everywhere
        } else {
            self.within.entry(namespace.into()).or_default()
        };
        for subject in &binding.subjects {
            let at_home = if subject.namespace.is_empty() { namespace } else { subject.namespace };
            let (map, key) = match subject.kind {
                "User" => (&mut place.users, subject.name.to_owned()),
                "Group" => (&mut place.groups, subject.name.to_owned()),
                "ServiceAccount" if !at_home.is_empty() => {
                    (&mut place.users, format!("system:serviceaccount:{at_home}:{}", subject.name))
                }
                _ => continue,
            };
            let grant = Grant { source: binding.reason(subject, at_home), rules: rules.clone() };
            map.entry(key.into()).or_default().push(grant);
        }
    }

    /// What is granted to somebody in the whole cluster and in one namespace.
    fn grants<'r>(&'r self, user: &'r User, namespace: &str) -> impl Iterator<Item = &'r Grant> {
        let places = std::iter::once(&self.everywhere).chain(self.within.get(namespace));
        places.flat_map(|place| {
            let groups = user.groups.iter().filter_map(|group| place.groups.get(group.as_str()));
            place.users.get(user.name.as_str()).into_iter().chain(groups).flatten()
        })
    }

    /// Whether somebody may do something. If not, the reason names the roles that are missing.
    pub(crate) fn judge(&self, attributes: &Attributes) -> Verdict {
        let Attributes { user, info } = attributes;
        let mut errors = Vec::new();
        for grant in self.grants(user, &info.namespace) {
            match &grant.rules {
                Ok(rules) if rules.iter().any(|rule| rule.allows(info)) => {
                    return Verdict::Allow(Arc::clone(&grant.source));
                }
                Ok(_) => {}
                Err(error) => errors.push(&**error),
            }
        }
        let reason =
            if errors.is_empty() { Arc::default() } else { format!("RBAC: {}", told(errors)).into() };
        Verdict::NoOpinion(reason)
    }

    /// Everything that somebody may do in a namespace.
    pub(crate) fn list(&self, user: &User, namespace: &str) -> RuleList {
        let (mut list, mut errors) = (RuleList::default(), Vec::new());
        for grant in self.grants(user, namespace) {
            match &grant.rules {
                Ok(rules) => list.rules.extend(rules.iter().cloned()),
                Err(error) => errors.push(&**error),
            }
        }
        if !errors.is_empty() {
            list.error = told(errors);
        }
        list
    }
}

/// Several errors as upstream tells them.
fn told(mut errors: Vec<&str>) -> String {
    let mut known = Vec::new();
    errors.retain(|error| {
        !known.contains(error) && {
            known.push(*error);
            true
        }
    });
    match errors.as_slice() {
        [one] => (*one).to_owned(),
        many => format!("[{}]", many.join(", ")),
    }
}

impl RoleRef<'_> {
    fn rules(&self, namespace: &str, roles: &Roles<'_>) -> Result<Arc<[PolicyRule]>, Arc<str>> {
        let (place, resource) = match self.kind {
            "ClusterRole" => ("", "clusterrole"),
            "Role" => (namespace, "role"),
            other => return Err(format!("unsupported role reference kind: {other:?}").into()),
        };
        let found = roles.get(&(place, self.name)).filter(|_| self.kind != "Role" || !namespace.is_empty());
        found.cloned().ok_or_else(|| format!("{resource}.{GROUP} {:?} not found", self.name).into())
    }
}

impl Binding<'_> {
    fn reason(&self, subject: &Subject<'_>, at_home: &str) -> Arc<str> {
        let (name, namespace) = (self.metadata.name, self.metadata.namespace);
        let binding = match namespace {
            "" => format!("ClusterRoleBinding {name:?}"),
            _ => format!("RoleBinding {:?}", format!("{name}/{namespace}")),
        };
        let to = match subject.kind {
            "ServiceAccount" => format!("{}/{at_home}", subject.name),
            _ => subject.name.to_owned(),
        };
        let RoleRef { kind, name } = &self.role_ref;
        format!("RBAC: allowed by {binding} of {kind} {name:?} to {} {to:?}", subject.kind).into()
    }
}
