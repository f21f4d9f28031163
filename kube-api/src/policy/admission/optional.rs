//! Admission plugins that are disabled by default and depend only on the object.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{Admission, AdmissionConfig, Review, pod_security};

/// A plugin defined by a mutate and a validate function. Both take the new object and the old one, which is
/// `null` on create.
#[derive(Debug, Clone, Copy)]
struct OptionalAdmissionPlugin {
    name: &'static str,
    plural: &'static str,
    mutate: fn(&mut Value, &Value),
    validate_object: fn(&Value, &Value) -> Option<String>,
}

const POD_PLUGIN_DEFAULTS: OptionalAdmissionPlugin =
    OptionalAdmissionPlugin { name: "", plural: "pods", mutate: |_, _| {}, validate_object: |_, _| None };
const PLUGINS: [OptionalAdmissionPlugin; 4] = [
    OptionalAdmissionPlugin {
        name: "LimitPodHardAntiAffinityTopology",
        validate_object: require_hostname_anti_affinity,
        ..POD_PLUGIN_DEFAULTS
    },
    OptionalAdmissionPlugin {
        name: "AlwaysPullImages",
        mutate: set_pull_always,
        validate_object: require_pull_always,
        ..POD_PLUGIN_DEFAULTS
    },
    OptionalAdmissionPlugin {
        name: "ExtendedResourceToleration",
        mutate: add_extended_resource_tolerations,
        ..POD_PLUGIN_DEFAULTS
    },
    OptionalAdmissionPlugin {
        name: "DenyServiceExternalIPs",
        plural: "services",
        validate_object: super::external_ips::deny_new_external_ips,
        ..POD_PLUGIN_DEFAULTS
    },
];
const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub(super) fn is_optional_plugin(name: &str) -> bool {
    PLUGINS.iter().any(|plugin| plugin.name == name)
}

/// Returns the optional plugins that the configuration enables.
pub(super) fn enabled_plugins(config: &AdmissionConfig) -> impl Iterator<Item = Arc<dyn Admission>> {
    let enabled = PLUGINS.into_iter().filter(|plugin| config.enable.iter().any(|name| name == plugin.name));
    let unprivileged = (!config.allow_privileged).then(|| Arc::new(Unprivileged) as _);
    enabled.map(|plugin| Arc::new(plugin) as _).chain(unprivileged)
}

#[async_trait]
impl Admission for OptionalAdmissionPlugin {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        review.kind.group.is_empty()
            && review.kind.plural == self.plural
            && matches!(review.subresource, "" | "ephemeralcontainers")
    }

    async fn admit(
        &self,
        _: &Review<'_>,
        new: &mut Value,
        old: Option<&Value>,
        _: &dyn Lookup,
    ) -> Result<()> {
        (self.mutate)(new, old.unwrap_or_default());
        Ok(())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        _: &dyn Lookup,
    ) -> Result<()> {
        let denial = new.and_then(|new| (self.validate_object)(new, old.unwrap_or_default()));
        denial.map_or(Ok(()), |detail| Err(Error::forbidden(review.target(), detail)))
    }
}

/// Iterates over all containers of a pod, each with its list field and index.
fn containers(pod: &Value) -> impl Iterator<Item = (&'static str, usize, &Value)> {
    CONTAINERS.into_iter().flat_map(|field| {
        list(&pod["spec"][field], "")
            .iter()
            .enumerate()
            .map(move |(index, container)| (field, index, container))
    })
}

/// Returns the containers with a new image whose `imagePullPolicy` is not `Always`.
fn containers_without_pull_always(pod: &Value, old: &Value) -> Vec<(&'static str, usize)> {
    let new = containers(pod)
        .filter(|(field, index, container)| container["image"] != old["spec"][*field][*index]["image"]);
    new.filter(|(.., container)| container["imagePullPolicy"] != "Always")
        .map(|(field, index, _)| (field, index))
        .collect()
}

fn set_pull_always(pod: &mut Value, old: &Value) {
    for (field, index) in containers_without_pull_always(pod, old) {
        pod["spec"][field][index]["imagePullPolicy"] = "Always".into();
    }
}

fn require_pull_always(pod: &Value, old: &Value) -> Option<String> {
    let (field, index) = *containers_without_pull_always(pod, old).first()?;
    let policy = text(&pod["spec"][field][index], "/imagePullPolicy");
    Some(
        FieldError::not_supported(format!("spec.{field}[{index}].imagePullPolicy"), policy, &["Always"])
            .to_string(),
    )
}

fn add_extended_resource_tolerations(pod: &mut Value, _: &Value) {
    let names = containers(pod)
        .filter_map(|(.., entry)| entry["resources"]["requests"].as_object())
        .flat_map(|all| all.keys());
    let extended: BTreeSet<_> =
        names.filter(|name| name.contains('/') && !name.contains("kubernetes.io/")).collect();
    let desired =
        extended.into_iter().map(|key| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"}));
    let existing = list(pod, "/spec/tolerations");
    let all: Vec<Value> =
        existing.iter().cloned().chain(desired.filter(|entry| !existing.contains(entry))).collect();
    if !all.is_empty() {
        field_mut(pod, "spec").insert("tolerations".to_owned(), all.into());
    }
}

fn require_hostname_anti_affinity(pod: &Value, old: &Value) -> Option<String> {
    const HOST: &str = "kubernetes.io/hostname";
    let terms = list(pod, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
    let key =
        terms.iter().map(|term| text(term, "/topologyKey")).find(|key| *key != HOST && old.is_null())?;
    Some(format!(
        "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOST} is allowed"
    ))
}

/// Rejects newly privileged containers in pods and pod templates.
#[derive(Debug)]
struct Unprivileged;

#[async_trait]
impl Admission for Unprivileged {
    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        _: &dyn Lookup,
    ) -> Result<()> {
        let Some(pointer) = pod_security::pod_pointer(review) else { return Ok(()) };
        let [pod, old] =
            [new, old].map(|object| object.and_then(|object| object.at(pointer)).unwrap_or_default());
        let is_privileged = |container: &Value| container["securityContext"]["privileged"] == true;
        let found = containers(pod).filter(|(field, index, container)| {
            is_privileged(container) && *container != &old["spec"][*field][*index]
        });
        let paths = found
            .map(|(field, index, _)| format!("{pointer}/spec/{field}[{index}]/securityContext/privileged"));
        let errors = paths
            .map(|path| FieldError::forbidden(path[1..].replace('/', "."), "disallowed by cluster policy"));
        let errors: Vec<_> = errors.collect();
        let kind = review.kind.kind.to_string();
        let group = review.kind.group.to_string();
        if errors.is_empty() {
            Ok(())
        } else {
            Err(Error::Invalid { kind, group, name: review.name.to_owned(), errors })
        }
    }
}
