//! Builds the bootstrap RBAC roles and bindings from their text table.

use kube_api_schema::Level;
use serde_json::{Map, Value, json};

use super::aggregate::pending_aggregations;
use super::{GROUP, PolicyRule};

/// Parses the table of bootstrap roles. An unindented line starts a role: `NAME` for a ClusterRole,
/// `NAMESPACE/NAME` for a Role. The rest of that line holds options: `part-of=NAME` and `sum-of=NAME` for
/// aggregation, and the subjects to bind, or just `bound` for a binding without subjects. The binding has the
/// role's name unless `as=NAME` overrides it. The indented lines below are the rules: verbs, API groups
/// (`core` for the empty group), resources and names; or verbs and non-resource URLs. If a later Kubernetes
/// version repeats a role, its rules are appended.
fn parse_table(level: Level) -> Vec<(&'static str, Vec<PolicyRule>)> {
    let mut roles = Vec::<(&str, Vec<_>)>::new();
    let mut lines = kube_api_schema::default_roles(level).peekable();
    while let Some(head) = lines.next() {
        let rules = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' '))).filter_map(parse_rule);
        match roles.iter_mut().find(|(existing, _)| is_header_of(existing, head)) {
            Some((_, existing)) => existing.extend(rules),
            None => roles.push((head, rules.collect())),
        }
    }
    roles
}

fn is_header_of(head: &str, name: &str) -> bool {
    head.split(' ').next() == Some(name)
}

/// A bootstrap role or binding that every cluster has.
#[derive(Debug)]
pub(crate) struct BootstrapRbacObject {
    pub(crate) plural: &'static str,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) object: Value,
}

/// Returns all bootstrap roles and bindings, with the rules of aggregated roles filled in.
pub(crate) fn defaults(level: Level) -> Vec<BootstrapRbacObject> {
    let mut defaults =
        Vec::from_iter(parse_table(level).iter().flat_map(|(head, rules)| role_and_binding(head, rules)));
    let due = pending_aggregations(
        defaults.iter().filter(|entry| entry.plural == "clusterroles").map(|entry| &entry.object),
    );
    for due in due {
        let role = defaults.iter_mut().find(|entry| entry.plural == "clusterroles" && entry.name == due.name);
        if let Some(role) = role {
            role.object["rules"] = json!(due.rules);
        }
    }
    defaults
}

/// Returns the rules of a bootstrap ClusterRole that is not aggregated.
pub(crate) fn role_rules(level: Level, name: &str) -> Vec<PolicyRule> {
    parse_table(level)
        .into_iter()
        .find(|(head, _)| is_header_of(head, name))
        .map(|(_, rules)| rules)
        .unwrap_or_default()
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

fn role_and_binding(head: &str, rules: &[PolicyRule]) -> Vec<BootstrapRbacObject> {
    let mut words = head.split_whitespace();
    let qualified_name = words.next().unwrap_or_default();
    let (namespace, name) = qualified_name.split_once('/').unwrap_or(("", qualified_name));
    let mut labels = Map::from_iter([("kubernetes.io/bootstrapping".to_owned(), "rbac-defaults".into())]);
    let mut binding = name;
    let mut is_bound = false;
    let mut subjects = Vec::new();
    let mut aggregation_rule = None;
    for word in words {
        let label = |name: &str| format!("rbac.authorization.k8s.io/aggregate-to-{name}");
        match word.split_once('=') {
            Some(("part-of", whole)) => _ = labels.insert(label(whole), "true".into()),
            Some(("sum-of", parts)) => {
                aggregation_rule =
                    Some(json!({"clusterRoleSelectors": [{"matchLabels": {label(parts): "true"}}]}));
            }
            Some(("as", name)) => binding = name,
            Some((kind, name)) => subjects.push(subject(kind, name)),
            None => is_bound = true,
        }
    }
    let (role, bound) = if namespace.is_empty() {
        (("ClusterRole", "clusterroles"), ("ClusterRoleBinding", "clusterrolebindings"))
    } else {
        (("Role", "roles"), ("RoleBinding", "rolebindings"))
    };
    let mut built = vec![object(role, namespace, name, &labels)];
    built[0].object["rules"] = json!(rules);
    if let Some(aggregation_rule) = aggregation_rule {
        built[0].object["aggregationRule"] = aggregation_rule;
    }
    if is_bound || !subjects.is_empty() {
        labels.retain(|label, _| label == "kubernetes.io/bootstrapping");
        let mut binding_object = object(bound, namespace, binding, &labels);
        binding_object.object["roleRef"] = json!({"apiGroup": GROUP, "kind": role.0, "name": name});
        if !subjects.is_empty() {
            binding_object.object["subjects"] = subjects.into();
        }
        built.push(binding_object);
    }
    built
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

fn object(
    kind: (&str, &'static str),
    namespace: &str,
    name: &str,
    labels: &Map<String, Value>,
) -> BootstrapRbacObject {
    let annotations = json!({"rbac.authorization.kubernetes.io/autoupdate": "true"});
    let mut object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind.0,
        "metadata": {"name": name, "labels": labels, "annotations": annotations},
    });
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    BootstrapRbacObject { plural: kind.1, namespace: namespace.to_owned(), name: name.to_owned(), object }
}
