//! Flattens objects into the fields that are compared.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::generated::GeneratedValues;
use super::state::is_resource;
use crate::testing::report::shorten;

/// The maximum number of characters of a value in a report.
const MAX_VALUE_CHARS: usize = 60;

/// The path of an object's root.
const WHOLE_OBJECT: &str = "";

/// The metadata that is compared in no object. It identifies the object, or depends on timing or history.
const VOLATILE_METADATA: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "metadata.generation",
    "metadata.creationTimestamp",
    "metadata.deletionGracePeriodSeconds",
    "metadata.managedFields",
    "metadata.annotations.deployment.kubernetes.io/revision",
    "metadata.annotations.deprecated.daemonset.template.generation",
];

/// Returns the other fields of a qualified resource that depend on timing or history even with a correct operator.
fn volatile_fields(resource: &str) -> &'static [&'static str] {
    match resource {
        "events" | "events.events.k8s.io" | "leases.coordination.k8s.io" => &[WHOLE_OBJECT],
        "cronjobs.batch" | "nodes" => &["status"],
        "pods" => &[
            "metadata.labels.pod-template-generation",
            "metadata.labels.topology.kubernetes.io/region",
            "metadata.labels.topology.kubernetes.io/zone",
            "status.containerStatuses",
            "status.ephemeralContainerStatuses",
            "status.initContainerStatuses",
            "status.hostIPs",
            "status.podIPs",
            "status.observedGeneration",
        ],
        "services" => &["spec.clusterIPs", "spec.healthCheckNodePort", "spec.ports[].nodePort"],
        _ => &[],
    }
}

/// The resources and fields that the user excluded from the comparison.
#[derive(Debug, Default)]
pub(super) struct IgnoreRules(Vec<IgnoreRule>);

#[derive(Debug)]
struct IgnoreRule {
    resource: String,
    /// The field, or an empty string for the whole object.
    path: String,
}

impl IgnoreRules {
    pub(super) fn add(&mut self, resource: &str, path: &str) {
        self.0.push(IgnoreRule { resource: resource.to_owned(), path: path.to_owned() });
    }

    pub(super) fn resources(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|rule| rule.resource.as_str())
    }

    pub(super) fn ignores_resource(&self, resource: &str) -> bool {
        self.ignores_field(resource, WHOLE_OBJECT)
    }

    pub(super) fn ignores_field(&self, resource: &str, path: &str) -> bool {
        self.paths(resource).contains(&path)
    }

    /// Returns the user's and the built-in ignored paths of a resource.
    fn paths(&self, resource: &str) -> Vec<&str> {
        let mut paths: Vec<&str> = [VOLATILE_METADATA, volatile_fields(resource)].concat();
        let custom = self.0.iter().filter(|rule| is_resource(&rule.resource, resource));
        paths.extend(custom.map(|rule| rule.path.as_str()));
        paths
    }
}

/// The scalar values of one or more objects, sorted, by path. List items share the path `list[]`, so their
/// order does not matter; conditions have the path `conditions[TYPE]`.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Fields(BTreeMap<String, Vec<String>>);

impl Fields {
    /// Returns the fields of a single object.
    pub(super) fn of(
        resource: &str,
        object: &Value,
        generated: &GeneratedValues,
        rules: &IgnoreRules,
    ) -> Self {
        let mut fields = Self::default();
        fields.add(resource, object, generated, rules);
        fields
    }

    pub(super) fn add(
        &mut self,
        resource: &str,
        object: &Value,
        generated: &GeneratedValues,
        rules: &IgnoreRules,
    ) {
        let generation = &object["metadata"]["generation"];
        Flattener { fields: self, ignored: rules.paths(resource), generated, generation }.visit("", object);
        for values in self.0.values_mut() {
            values.sort();
        }
    }

    /// Returns the paths whose values differ.
    pub(super) fn differing_paths<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let paths = self.0.keys().chain(other.0.keys());
        paths.filter(|path| self.0.get(*path) != other.0.get(*path)).map(String::as_str).collect()
    }

    /// Returns each path with those of its values that are strings.
    pub(super) fn strings(&self) -> impl Iterator<Item = (&str, BTreeSet<String>)> {
        self.0.iter().map(|(path, values)| {
            let unquoted = values.iter().filter_map(|value| value.strip_circumfix('"', '"'));
            (path.as_str(), unquoted.map(str::to_owned).collect())
        })
    }

    pub(super) fn values(&self, path: &str) -> Option<&[String]> {
        self.0.get(path).map(Vec::as_slice)
    }

    /// Formats the values at `path` for a report.
    pub(super) fn display(&self, path: &str) -> String {
        match self.0.get(path) {
            Some(values) => shorten(&values.join(", "), MAX_VALUE_CHARS),
            None => "unset".to_owned(),
        }
    }
}

struct Flattener<'a> {
    fields: &'a mut Fields,
    ignored: Vec<&'a str>,
    generated: &'a GeneratedValues,
    generation: &'a Value,
}

impl Flattener<'_> {
    fn visit(&mut self, path: &str, value: &Value) {
        if self.ignored.contains(&path) {
            return;
        }
        match value {
            Value::Null => {}
            Value::Object(members) => {
                for (key, member) in members {
                    self.visit_member(path, key, member);
                }
            }
            Value::Array(items) => {
                for item in items {
                    let key = if path.ends_with("conditions") { item["type"].as_str() } else { None };
                    self.visit(&format!("{path}[{}]", key.unwrap_or_default()), item);
                }
            }
            Value::String(text) => self.push(path, format!("{:?}", self.generated.replace(text))),
            // The number of generations depends on history, but the last one must have been observed.
            _ if path == "status.observedGeneration" => {
                self.push(path, if value == self.generation { "current" } else { "outdated" }.to_owned());
            }
            scalar => self.push(path, scalar.to_string()),
        }
    }

    fn visit_member(&mut self, parent: &str, key: &str, value: &Value) {
        let is_volatile = match key {
            "resourceVersion" => true,
            "observedGeneration" => parent != "status",
            "message" => parent.contains("conditions["),
            _ => false,
        };
        if !is_volatile {
            let separator = if parent.is_empty() { "" } else { "." };
            self.visit(&format!("{parent}{separator}{}", self.generated.replace(key)), value);
        }
    }

    fn push(&mut self, path: &str, value: String) {
        self.fields.0.entry(path.to_owned()).or_default().push(value);
    }
}
