//! The pod fields that Pod Security checks read, and helpers that format violation messages.

use std::collections::BTreeSet;

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

/// The annotations, spec and containers of a pod or pod template.
#[derive(Debug)]
pub(super) struct PodSecurityInput<'p> {
    pub(super) annotations: &'p Value,
    pub(super) spec: &'p Value,
    pub(super) containers: Vec<&'p Value>,
}

impl<'p> PodSecurityInput<'p> {
    pub(super) fn new(pod: &'p Value) -> Self {
        let spec = pod.get("spec").unwrap_or(&Value::Null);
        let lists = ["initContainers", "containers", "ephemeralContainers"].into_iter();
        let containers = lists.filter_map(|list| spec.get(list)?.as_array()).flatten().collect();
        let annotations = pod.at("/metadata/annotations").unwrap_or(&Value::Null);
        Self { annotations, spec, containers }
    }

    pub(super) fn is_windows(&self) -> bool {
        self.spec.at("/os/name").is_some_and(|name| name == "windows")
    }

    /// Returns whether this version of the standard relaxes checks because the pod has its own user namespace.
    pub(super) fn is_user_namespace_exempt(&self, version: u32) -> bool {
        const SINCE: u32 = 35;
        version >= SINCE && self.spec["hostUsers"] == false
    }

    /// Returns the names of the containers for which `is_bad` is true.
    pub(super) fn container_names_where(&self, is_bad: impl Fn(&Value) -> bool) -> Vec<&'p str> {
        self.containers
            .iter()
            .filter(|container| is_bad(container))
            .map(|container| name(container))
            .collect()
    }

    /// Describes the security contexts for which `is_bad` is true, such as `pod and container "a"`. Returns
    /// `None` if there are none.
    pub(super) fn bad_setters(&self, is_bad: impl Fn(&Value) -> bool) -> Option<String> {
        let containers = self.container_names_where(|container| is_bad(security_context(container)));

        let mut setters = Vec::new();
        if is_bad(security_context(self.spec)) {
            setters.push("pod".to_owned());
        }
        if !containers.is_empty() {
            setters.push(describe_names("container", &containers));
        }

        if setters.is_empty() { None } else { Some(setters.join(" and ")) }
    }

    /// Iterates over the security contexts of the pod and of its containers.
    pub(super) fn security_contexts(&self) -> impl Iterator<Item = &'p Value> {
        std::iter::once(self.spec).chain(self.containers.iter().copied()).map(security_context)
    }
}

fn name(object: &Value) -> &str {
    object.get("name").and_then(Value::as_str).unwrap_or_default()
}

/// Returns the `securityContext` of a container or a pod spec.
pub(super) fn security_context(parent: &Value) -> &Value {
    parent.get("securityContext").unwrap_or(&Value::Null)
}

/// Formats a noun with quoted names: `container "a"` or `containers "a", "b"`.
pub(super) fn describe_names(noun: &str, names: &[&str]) -> String {
    format!("{} {}", pluralize(noun, names.len()), quoted(names))
}

pub(super) fn pluralize(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// Returns `uses` for a count of one, otherwise `use`.
pub(super) fn uses(count: usize) -> &'static str {
    if count == 1 { "uses" } else { "use" }
}

pub(super) fn quoted(names: &[impl AsRef<str>]) -> String {
    names.iter().map(|name| format!("\"{}\"", name.as_ref())).collect::<Vec<_>>().join(", ")
}

pub(super) fn sorted_unique<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.collect::<BTreeSet<_>>().into_iter().collect()
}
