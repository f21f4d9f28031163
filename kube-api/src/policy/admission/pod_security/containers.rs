//! A pod as the checks look at it, and the words in which they say what is wrong.

use std::collections::BTreeSet;

use kube_api_schema::pointer::Reach;
use serde_json::Value;

/// A pod, or the description of one.
#[derive(Debug)]
pub(super) struct Pod<'p> {
    pub(super) annotations: &'p Value,
    pub(super) spec: &'p Value,
    pub(super) containers: Vec<&'p Value>,
}

impl<'p> Pod<'p> {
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

    /// The names of the containers of which this is true.
    pub(super) fn which(&self, is_bad: impl Fn(&Value) -> bool) -> Vec<&'p str> {
        self.containers
            .iter()
            .filter(|container| is_bad(container))
            .map(|container| name(container))
            .collect()
    }

    /// Who sets a field of its security context to what is bad: `pod and container "a"`; `None`: nobody.
    pub(super) fn setters(&self, is_bad: impl Fn(&Value) -> bool) -> Option<String> {
        let containers = self.which(|container| is_bad(context(container)));
        let pod = is_bad(context(self.spec)).then(|| "pod".to_owned());
        let named = (!containers.is_empty()).then(|| several("container", &containers));
        let setters: Vec<String> = pod.into_iter().chain(named).collect();
        (!setters.is_empty()).then(|| setters.join(" and "))
    }
}

fn name(object: &Value) -> &str {
    object.get("name").and_then(Value::as_str).unwrap_or_default()
}

/// The security context of a container, or of a pod's specification.
pub(super) fn context(of: &Value) -> &Value {
    of.get("securityContext").unwrap_or(&Value::Null)
}

/// `container "a"`, `containers "a", "b"`.
pub(super) fn several(what: &str, names: &[&str]) -> String {
    format!("{} {}", plural(what, names.len()), quoted(names))
}

pub(super) fn plural(what: &str, count: usize) -> String {
    if count == 1 { what.to_owned() } else { format!("{what}s") }
}

/// `use` of several, `uses` of one.
pub(super) fn uses(count: usize) -> &'static str {
    if count == 1 { "uses" } else { "use" }
}

pub(super) fn quoted(names: &[impl AsRef<str>]) -> String {
    names.iter().map(|name| format!("\"{}\"", name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Each text once, in order.
pub(super) fn distinct<'t>(texts: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    texts.collect::<BTreeSet<_>>().into_iter().collect()
}
