//! Builds the bootstrap RBAC roles and bindings from their text table.
//!
//! An unindented line of the table starts a role: `NAME` for a ClusterRole, `NAMESPACE/NAME` for a Role. The rest of
//! that line holds options: `part-of=NAME` and `sum-of=NAME` for aggregation, and the subjects to bind, or just
//! `bound` for a binding without subjects. The binding has the role's name unless `as=NAME` overrides it.
//!
//! The indented lines below are the rules: verbs, API groups (`core` for the empty group), resources and names; or
//! verbs and non-resource URLs. If a later Kubernetes version repeats a role, its rules are appended.

use kube_api_schema::Level;
use serde_json::{Value, json};

use super::aggregate::pending_aggregations;
use super::{GROUP, PolicyRule};

/// A bootstrap role or binding that every cluster has.
#[derive(Debug)]
pub(crate) struct BootstrapRbacObject {
    pub(crate) plural: &'static str,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) object: Value,
}

impl BootstrapRbacObject {
    /// Creates an object that has only its metadata.
    fn new(kind: &str, plural: &'static str, namespace: &str, name: &str) -> Self {
        let mut object = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": kind,
            "metadata": {
                "name": name,
                "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
                "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
            },
        });
        if !namespace.is_empty() {
            object["metadata"]["namespace"] = namespace.into();
        }
        Self { plural, namespace: namespace.to_owned(), name: name.to_owned(), object }
    }
}

/// Returns all bootstrap roles and bindings, with the rules of aggregated roles filled in.
pub(crate) fn defaults(level: Level) -> Vec<BootstrapRbacObject> {
    let mut objects = Vec::new();
    for entry in parse_table(level) {
        let header = RoleHeader::parse(entry.header);
        objects.push(header.role(&entry.rules));
        if header.is_bound {
            objects.push(header.binding());
        }
    }

    let cluster_roles = objects.iter().filter(|role| role.plural == "clusterroles").map(|role| &role.object);
    let updates = pending_aggregations(cluster_roles);
    for update in updates {
        let role = objects.iter_mut().find(|role| role.plural == "clusterroles" && role.name == update.name);
        if let Some(role) = role {
            role.object["rules"] = json!(update.rules);
        }
    }
    objects
}

/// Returns the rules of a bootstrap ClusterRole that is not aggregated.
pub(crate) fn role_rules(level: Level, name: &str) -> Vec<PolicyRule> {
    parse_table(level).into_iter().find(|entry| entry.has_name(name)).map_or_default(|entry| entry.rules)
}

/// One role of the table.
struct TableEntry {
    /// The unindented line that starts the role.
    header: &'static str,
    rules: Vec<PolicyRule>,
}

impl TableEntry {
    fn has_name(&self, name: &str) -> bool {
        self.header.split(' ').next() == Some(name)
    }
}

fn parse_table(level: Level) -> Vec<TableEntry> {
    let mut entries: Vec<TableEntry> = Vec::new();
    let mut lines = kube_api_schema::default_roles(level).peekable();
    while let Some(header) = lines.next() {
        let mut rules = Vec::new();
        while let Some(line) = lines.next_if(|line| line.starts_with(' ')) {
            if let Some(rule) = parse_rule(line) {
                rules.push(rule);
            }
        }

        match entries.iter_mut().find(|entry| entry.has_name(header)) {
            Some(entry) => entry.rules.extend(rules),
            None => entries.push(TableEntry { header, rules }),
        }
    }
    entries
}

fn parse_rule(line: &str) -> Option<PolicyRule> {
    let words: Vec<Vec<&str>> = line.split_whitespace().map(|word| word.split(',').collect()).collect();
    match words.as_slice() {
        [verbs, urls] => Some(PolicyRule::of_urls(verbs.clone(), urls.clone())),
        [verbs, groups, resources, names @ ..] => Some(PolicyRule {
            resource_names: names.iter().flatten().map(|name| (*name).to_owned()).collect(),
            ..PolicyRule::new(verbs.clone(), group_names(groups), resources.clone())
        }),
        _ => None,
    }
}

fn group_names<'t>(words: &[&'t str]) -> Vec<&'t str> {
    words.iter().map(|word| if *word == "core" { "" } else { word }).collect()
}

/// The name and options of a role in the table.
#[derive(Default)]
struct RoleHeader<'t> {
    /// The namespace of a Role, or empty for a ClusterRole.
    namespace: &'t str,
    name: &'t str,
    /// The aggregated roles that include this one.
    part_of: Vec<&'t str>,
    /// The name under which other roles are aggregated into this one.
    sum_of: Option<&'t str>,
    /// Whether the role has a binding.
    is_bound: bool,
    binding_name: &'t str,
    subjects: Vec<Value>,
}

impl<'t> RoleHeader<'t> {
    fn parse(line: &'t str) -> Self {
        let mut words = line.split_whitespace();
        let qualified_name = words.next().unwrap_or_default();
        let (namespace, name) = qualified_name.split_once('/').unwrap_or(("", qualified_name));

        let mut header = Self { namespace, name, binding_name: name, ..Self::default() };
        for word in words {
            match word.split_once('=') {
                Some(("part-of", name)) => header.part_of.push(name),
                Some(("sum-of", name)) => header.sum_of = Some(name),
                Some(("as", name)) => header.binding_name = name,
                Some((kind, name)) => {
                    header.subjects.push(subject(kind, name));
                    header.is_bound = true;
                }
                None => header.is_bound = true,
            }
        }
        header
    }

    fn role_kind(&self) -> &'static str {
        if self.namespace.is_empty() { "ClusterRole" } else { "Role" }
    }

    fn role(&self, rules: &[PolicyRule]) -> BootstrapRbacObject {
        let plural = if self.namespace.is_empty() { "clusterroles" } else { "roles" };
        let mut role = BootstrapRbacObject::new(self.role_kind(), plural, self.namespace, self.name);
        role.object["rules"] = json!(rules);

        for name in &self.part_of {
            role.object["metadata"]["labels"][aggregation_label(name)] = "true".into();
        }
        if let Some(name) = self.sum_of {
            let selector = json!({"matchLabels": {aggregation_label(name): "true"}});
            role.object["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
        }
        role
    }

    fn binding(&self) -> BootstrapRbacObject {
        let mut binding = if self.namespace.is_empty() {
            BootstrapRbacObject::new("ClusterRoleBinding", "clusterrolebindings", "", self.binding_name)
        } else {
            BootstrapRbacObject::new("RoleBinding", "rolebindings", self.namespace, self.binding_name)
        };

        binding.object["roleRef"] = json!({"apiGroup": GROUP, "kind": self.role_kind(), "name": self.name});
        if !self.subjects.is_empty() {
            binding.object["subjects"] = json!(self.subjects);
        }
        binding
    }
}

fn aggregation_label(name: &str) -> String {
    format!("rbac.authorization.k8s.io/aggregate-to-{name}")
}

fn subject(kind: &str, name: &str) -> Value {
    match (kind, name.split_once('/')) {
        ("account", Some((namespace, name))) => {
            json!({"kind": "ServiceAccount", "name": name, "namespace": namespace})
        }
        ("group", _) => json!({"apiGroup": GROUP, "kind": "Group", "name": name}),
        _ => json!({"apiGroup": GROUP, "kind": "User", "name": name}),
    }
}
