//! The table of default roles as objects.

use kube_api_schema::Level;
use serde_json::{Map, Value, json};

use super::aggregate::due;
use super::{GROUP, PolicyRule};

/// A line that begins at the margin names a role, one with a namespace before a slash being no cluster role. After it comes what
/// holds for the role: `part-of=NAME` and `sum-of=NAME` for aggregation, and the subjects that it is bound to, `bound` alone for a binding
/// without any. The binding is called like the role unless `as=NAME` says otherwise. The lines below are its rules: verbs, API groups
/// (`core` has no name), resources and names; or verbs and paths. A role that a later level names again gets more rules.
fn table(level: Level) -> Vec<(&'static str, Vec<PolicyRule>)> {
    let (mut roles, mut lines) = (Vec::<(&str, Vec<_>)>::new(), level.roles().peekable());
    while let Some(head) = lines.next() {
        let rules = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' '))).filter_map(rule);
        match roles.iter_mut().find(|(known, _)| is_of(known, head)) {
            Some((_, known)) => known.extend(rules),
            None => roles.push((head, rules.collect())),
        }
    }
    roles
}

fn is_of(head: &str, name: &str) -> bool {
    head.split(' ').next() == Some(name)
}

/// One object that every cluster has.
#[derive(Debug)]
pub(crate) struct Default {
    pub(crate) plural: &'static str,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) object: Value,
}

/// All of them, the aggregated roles filled.
pub(crate) fn defaults(level: Level) -> Vec<Default> {
    let mut defaults = Vec::from_iter(table(level).iter().flat_map(|(head, rules)| objects(head, rules)));
    let due = due(defaults.iter().filter(|made| made.plural == "clusterroles").map(|made| &made.object));
    for due in due {
        let role = defaults.iter_mut().find(|made| made.plural == "clusterroles" && made.name == due.name);
        if let Some(role) = role {
            role.object["rules"] = json!(due.rules);
        }
    }
    defaults
}

/// The rules of a cluster role that is no sum of others.
pub(crate) fn role_rules(level: Level, name: &str) -> Vec<PolicyRule> {
    table(level).into_iter().find(|(head, _)| is_of(head, name)).map(|(_, rules)| rules).unwrap_or_default()
}

fn rule(line: &str) -> Option<PolicyRule> {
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

fn objects(head: &str, rules: &[PolicyRule]) -> Vec<Default> {
    let mut words = head.split_whitespace();
    let place = words.next().unwrap_or_default();
    let (namespace, name) = place.split_once('/').unwrap_or(("", place));
    let mut labels = Map::from_iter([("kubernetes.io/bootstrapping".to_owned(), "rbac-defaults".into())]);
    let (mut binding, mut is_bound, mut subjects, mut sum) = (name, false, Vec::new(), None);
    for word in words {
        let label = |name: &str| format!("rbac.authorization.k8s.io/aggregate-to-{name}");
        match word.split_once('=') {
            Some(("part-of", whole)) => _ = labels.insert(label(whole), "true".into()),
            Some(("sum-of", parts)) => {
                sum = Some(json!({"clusterRoleSelectors": [{"matchLabels": {label(parts): "true"}}]}));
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
    let mut made = vec![object(role, namespace, name, &labels)];
    made[0].object["rules"] = json!(rules);
    if let Some(sum) = sum {
        made[0].object["aggregationRule"] = sum;
    }
    if is_bound || !subjects.is_empty() {
        labels.retain(|label, _| label == "kubernetes.io/bootstrapping");
        let mut made_binding = object(bound, namespace, binding, &labels);
        made_binding.object["roleRef"] = json!({"apiGroup": GROUP, "kind": role.0, "name": name});
        if !subjects.is_empty() {
            made_binding.object["subjects"] = subjects.into();
        }
        made.push(made_binding);
    }
    made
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

fn object(kind: (&str, &'static str), namespace: &str, name: &str, labels: &Map<String, Value>) -> Default {
    let annotations = json!({"rbac.authorization.kubernetes.io/autoupdate": "true"});
    let mut object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind.0,
        "metadata": {"name": name, "labels": labels, "annotations": annotations},
    });
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = namespace.into();
    }
    Default { plural: kind.1, namespace: namespace.to_owned(), name: name.to_owned(), object }
}
