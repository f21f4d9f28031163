//! The input of a simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_api_values::yaml::AliasBudget;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::WorkloadTemplate;
use super::kinds::{KINDS, Kind};
use super::warnings::Warnings;
use crate::Error;
use crate::defaults::require_name;

const DEFAULT_NAMESPACE: &str = "default";

/// The objects that matter to scheduling, from any mix of a live cluster, dumps and manifests, in any order.
///
/// A later object replaces an earlier one of the same name. The exception is a manifest for a stored node, pod, volume
/// or claim, since it lacks the state that the cluster has assigned.
#[derive(Clone, Default)]
pub struct Objects {
    /// The objects, by the position of their kind in [`KINDS`] and by `namespace/name`. That is the order in which
    /// they have to be loaded.
    pub(super) all: BTreeMap<(usize, String), Object>,
    pub(super) minor_version: Option<u32>,
    pub(super) default_namespace: Option<String>,
    pub(super) warnings: Warnings,
    /// Spans all files that have been read.
    pub(super) aliases: AliasBudget,
}

#[derive(Debug, Clone)]
pub(super) struct Object {
    pub(super) kind: &'static Kind,
    /// The namespace; `default` also for a cluster-scoped object.
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) is_stored: bool,
    /// The object as text, which is several times smaller than a decoded one.
    json: String,
}

impl Objects {
    /// Sets the namespace of the objects that are added later and name none. Default: `default`.
    pub fn set_default_namespace(&mut self, namespace: &str) {
        self.default_namespace = Some(namespace.to_owned());
    }

    /// The minor version of Kubernetes, such as 35, if it was listed from a server or set.
    #[must_use]
    pub fn minor_version(&self) -> Option<u32> {
        self.minor_version
    }

    /// Sets the minor version of Kubernetes, on which the scores of nodes depend.
    pub fn set_minor_version(&mut self, minor: u32) {
        self.minor_version = Some(minor);
    }

    /// The minor versions of the nodes' kubelets. The control plane is at least as new as the newest.
    #[must_use]
    pub fn kubelet_minor_versions(&self) -> BTreeSet<u32> {
        self.of_kind("Node", "").filter_map(|node| kubelet_minor_version(&node)).collect()
    }

    /// Returns the objects of a kind in a namespace, or in all if `namespace` is empty.
    pub fn of_kind<'a>(&'a self, kind: &str, namespace: &str) -> impl Iterator<Item = Value> + use<'a> {
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        self.with_key_prefix(kind, prefix).filter_map(Object::to_value)
    }

    /// Returns the objects of a kind whose `namespace/name` starts with `prefix`, which are adjacent in the map.
    fn with_key_prefix<'a>(
        &'a self,
        kind: &str,
        prefix: String,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        let position = position_of(kind);
        let rest = self.all.range((position, prefix.clone())..);
        let matching = rest.take_while(move |((kind, key), _)| *kind == position && key.starts_with(&prefix));
        matching.map(|(_, object)| object)
    }

    /// Returns an object. The namespace of a cluster-scoped one is empty.
    #[must_use]
    pub fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<Value> {
        self.all.get(&index_key(kind, namespace, name))?.to_value()
    }

    /// Whether there is such an object. The namespace of a cluster-scoped one is empty.
    #[must_use]
    pub fn contains(&self, kind: &str, namespace: &str, name: &str) -> bool {
        self.all.contains_key(&index_key(kind, namespace, name))
    }

    /// Whether an object of a kind has a `resourceVersion`.
    #[must_use]
    pub fn has_stored(&self, kind: &str) -> bool {
        self.with_key_prefix(kind, String::new()).any(|object| object.is_stored)
    }

    /// Adds an object, or the items of a list. Kinds that do not matter to scheduling are skipped.
    ///
    /// # Errors
    /// [`Error::Rejected`] if an object lacks its `apiVersion`, `kind` or name.
    pub fn insert(&mut self, mut object: Value) -> Result<(), Error> {
        let (Some(version), Some(kind)) = (text(&object["apiVersion"]), text(&object["kind"])) else {
            let name = text(&object["metadata"]["name"]).unwrap_or_default();
            return Err(Error::rejected("object", &name, "apiVersion and kind are required"));
        };

        if kind.ends_with("List") && object.get("items").is_some() {
            let Value::Array(items) = object["items"].take() else { return Ok(()) };
            for item in items {
                self.insert_item(&version, &kind, item)?;
            }
            return Ok(());
        }

        match KINDS.iter().position(|known| known.name == kind && known.api_version == version) {
            Some(position) => {
                let namespace = self.default_namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);
                self.store(position, Object::new(&KINDS[position], object, namespace)?);
            }
            None if is_irrelevant(&version, &kind) => {}
            None => self
                .warnings
                .add("objects of unknown kinds or versions are ignored", &format!("{version} {kind}")),
        }
        Ok(())
    }

    /// Adds the objects of `other`, and returns its workloads and pods as templates instead of adding them.
    ///
    /// # Errors
    /// [`Error::Rejected`] if a workload is malformed.
    pub fn merge_except_workloads(&mut self, other: Self) -> Result<Vec<WorkloadTemplate>, Error> {
        self.warnings.merge(&other.warnings);

        let mut workloads = Vec::new();
        for ((position, _), object) in other.all {
            if object.kind.has_pod_template {
                workloads.push(WorkloadTemplate::parse(&object)?);
            } else {
                self.store(position, object);
            }
        }
        Ok(workloads)
    }

    /// Adds an item of a list. Those of a typed list, such as a `PodList`, may lack their kind.
    pub(super) fn insert_item(
        &mut self,
        version: &str,
        list_kind: &str,
        mut item: Value,
    ) -> Result<(), Error> {
        if let Some(fields) = item.as_object_mut() {
            fields.entry("apiVersion").or_insert_with(|| version.into());
            fields.entry("kind").or_insert_with(|| list_kind.trim_end_matches("List").into());
        }
        self.insert(item)
    }

    pub(super) fn store(&mut self, position: usize, object: Object) {
        let key = (position, object.key());
        let loses_state = !object.is_stored && object.kind.has_assigned_state;
        if loses_state && self.all.get(&key).is_some_and(|old| old.is_stored) {
            let name = format!("{} {}", object.kind.name, object.name);
            self.warnings.add("manifests of objects that already exist are ignored", &name);
            return;
        }
        self.all.insert(key, object);
    }
}

impl fmt::Debug for Objects {
    /// Prints only the count, because the objects can be megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Objects").field("count", &self.all.len()).finish_non_exhaustive()
    }
}

impl Object {
    pub(super) fn new(
        kind: &'static Kind,
        mut object: Value,
        default_namespace: &str,
    ) -> Result<Self, Error> {
        let metadata = &mut object["metadata"];
        let field = |name: &str| metadata.get(name).and_then(text);
        let names =
            ObjectMeta { name: field("name"), generate_name: field("generateName"), ..ObjectMeta::default() };
        let name = require_name(kind.name, &names)?;
        let namespace = if kind.is_namespaced {
            field("namespace").unwrap_or_else(|| default_namespace.to_owned())
        } else {
            DEFAULT_NAMESPACE.to_owned()
        };
        let is_stored = field("resourceVersion").is_some();

        if let Some(fields) = metadata.as_object_mut() {
            fields.remove("managedFields");
            fields.insert("name".to_owned(), name.as_str().into());
            fields.insert("namespace".to_owned(), namespace.as_str().into());
        }
        Ok(Self { kind, namespace, name, is_stored, json: object.to_string() })
    }

    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.decode_text(&self.json)
    }

    /// The text was written from a `Value`, so this fails only for nesting beyond the parser's limit.
    fn to_value(&self) -> Option<Value> {
        self.decode().ok()
    }

    /// Decodes through text, so that no second deserializer is compiled for `T`.
    pub(super) fn decode_part<T: DeserializeOwned>(&self, part: &Value) -> Result<T, Error> {
        self.decode_text(&part.to_string())
    }

    fn decode_text<T: DeserializeOwned>(&self, json: &str) -> Result<T, Error> {
        serde_json::from_str(json).map_err(|error| {
            // The position is not one in the user's file.
            let message = error.to_string();
            self.rejected(message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause))
        })
    }

    pub(super) fn rejected(&self, reason: impl Display) -> Error {
        Error::rejected(self.kind.name, &self.name, reason.to_string())
    }
}

/// Returns 35 for a node whose kubelet has the version `v1.35.2`.
fn kubelet_minor_version(node: &Value) -> Option<u32> {
    let version = node["status"]["nodeInfo"]["kubeletVersion"].as_str()?;
    version.split('.').nth(1)?.parse().ok()
}

/// Returns the position of a kind in [`KINDS`], or one that no object has.
fn position_of(kind: &str) -> usize {
    KINDS.iter().position(|known| known.name == kind).unwrap_or(KINDS.len())
}

fn index_key(kind: &str, namespace: &str, name: &str) -> (usize, String) {
    let namespace = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
    (position_of(kind), format!("{namespace}/{name}"))
}

pub(super) fn key_of(metadata: &ObjectMeta) -> String {
    format!(
        "{}/{}",
        metadata.namespace.as_deref().unwrap_or_default(),
        metadata.name.as_deref().unwrap_or_default()
    )
}

fn text(field: &Value) -> Option<String> {
    field.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Whether a kind is common in manifests, and known to have no effect on scheduling.
fn is_irrelevant(version: &str, kind: &str) -> bool {
    let group = version.split_once(".k8s.io/").map(|(group, _)| group);
    matches!(kind, "ConfigMap" | "Secret" | "Endpoints" | "Event")
        || matches!(
            group,
            Some("rbac.authorization" | "networking" | "discovery" | "coordination" | "apiextensions")
        )
}
