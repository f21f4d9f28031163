//! Admission plugins that are disabled by default and depend only on the object.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value, json};

use super::{Admission, AdmissionConfig, Review, pod_security};

/// Changes the new object. The old one is `null` on create.
type MutateFn = fn(new: &mut Value, old: &Value);
/// Returns the denial message if the new object is rejected. The old one is `null` on create.
type ValidateFn = fn(new: &Value, old: &Value) -> Option<String>;

/// A plugin that mutates or validates one resource of the core group.
#[derive(Debug, Clone, Copy)]
struct OptionalAdmissionPlugin {
    name: &'static str,
    plural: &'static str,
    mutate: Option<MutateFn>,
    validate: Option<ValidateFn>,
}

const PLUGINS: [OptionalAdmissionPlugin; 4] = [
    OptionalAdmissionPlugin {
        name: "LimitPodHardAntiAffinityTopology",
        plural: "pods",
        mutate: None,
        validate: Some(require_hostname_anti_affinity),
    },
    OptionalAdmissionPlugin {
        name: "AlwaysPullImages",
        plural: "pods",
        mutate: Some(set_pull_always),
        validate: Some(require_pull_always),
    },
    OptionalAdmissionPlugin {
        name: "ExtendedResourceToleration",
        plural: "pods",
        mutate: Some(add_extended_resource_tolerations),
        validate: None,
    },
    OptionalAdmissionPlugin {
        name: "DenyServiceExternalIPs",
        plural: "services",
        mutate: None,
        validate: Some(super::external_ips::deny_new_external_ips),
    },
];
const CONTAINER_FIELDS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub(super) fn is_optional_plugin(name: &str) -> bool {
    PLUGINS.iter().any(|plugin| plugin.name == name)
}

/// Returns the optional plugins that the configuration enables.
pub(super) fn enabled_plugins(config: &AdmissionConfig) -> Vec<Arc<dyn Admission>> {
    let mut enabled: Vec<Arc<dyn Admission>> = Vec::new();
    for plugin in PLUGINS {
        if config.enable.iter().any(|name| name == plugin.name) {
            enabled.push(Arc::new(plugin));
        }
    }
    if !config.allow_privileged {
        enabled.push(Arc::new(Unprivileged));
    }
    enabled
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
        if let Some(mutate) = self.mutate {
            mutate(new, old.unwrap_or_default());
        }
        Ok(())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        _: &dyn Lookup,
    ) -> Result<()> {
        if let Some(new) = new
            && let Some(validate) = self.validate
            && let Some(detail) = validate(new, old.unwrap_or_default())
        {
            return Err(Error::forbidden(review.target(), detail));
        }
        Ok(())
    }
}

/// The position of a container in a pod's spec.
#[derive(Debug, Clone, Copy)]
struct ContainerPosition {
    field: &'static str,
    index: usize,
}

impl ContainerPosition {
    /// Returns the container at this position, or `null` if the pod has none there.
    fn get(self, pod: &Value) -> &Value {
        &pod["spec"][self.field][self.index]
    }
}

/// Iterates over all containers of a pod, with their positions.
fn containers(pod: &Value) -> impl Iterator<Item = (ContainerPosition, &Value)> {
    CONTAINER_FIELDS.into_iter().flat_map(|field| {
        let containers = list(&pod["spec"][field], "").iter().enumerate();
        containers.map(move |(index, container)| (ContainerPosition { field, index }, container))
    })
}

/// Returns the containers with a new image whose `imagePullPolicy` is not `Always`.
fn containers_without_pull_always(pod: &Value, old: &Value) -> Vec<ContainerPosition> {
    containers(pod)
        .filter(|(position, container)| container["image"] != position.get(old)["image"])
        .filter(|(_, container)| container["imagePullPolicy"] != "Always")
        .map(|(position, _)| position)
        .collect()
}

fn set_pull_always(pod: &mut Value, old: &Value) {
    for ContainerPosition { field, index } in containers_without_pull_always(pod, old) {
        pod["spec"][field][index]["imagePullPolicy"] = "Always".into();
    }
}

fn require_pull_always(pod: &Value, old: &Value) -> Option<String> {
    let position = *containers_without_pull_always(pod, old).first()?;
    let path = format!("spec.{}[{}].imagePullPolicy", position.field, position.index);
    let policy = text(position.get(pod), "/imagePullPolicy");
    Some(FieldError::not_supported(path, policy, &["Always"]).to_string())
}

/// Makes a pod tolerate the taints that are named after the extended resources that it requests.
fn add_extended_resource_tolerations(pod: &mut Value, _old: &Value) {
    let extended_resources: BTreeSet<&String> = containers(pod)
        .filter_map(|(_, container)| container["resources"]["requests"].as_object())
        .flat_map(Map::keys)
        .filter(|name| is_extended_resource(name))
        .collect();

    let mut tolerations = list(pod, "/spec/tolerations").to_vec();
    for resource in extended_resources {
        let toleration = json!({"key": resource, "operator": "Exists", "effect": "NoSchedule"});
        if !tolerations.contains(&toleration) {
            tolerations.push(toleration);
        }
    }

    if !tolerations.is_empty() {
        field_mut(pod, "spec").insert("tolerations".to_owned(), tolerations.into());
    }
}

/// Whether a resource name has a domain outside of `kubernetes.io`, as `example.com/gpu` does.
fn is_extended_resource(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/")
}

/// Rejects a new pod whose required anti-affinity has a topology other than the node.
fn require_hostname_anti_affinity(pod: &Value, old: &Value) -> Option<String> {
    const HOSTNAME: &str = "kubernetes.io/hostname";
    if !old.is_null() {
        return None;
    }

    let terms = list(pod, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
    let key = terms.iter().map(|term| text(term, "/topologyKey")).find(|key| *key != HOSTNAME)?;
    Some(format!(
        "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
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
        let pod = new.and_then(|new| new.at(pointer)).unwrap_or_default();
        let old_pod = old.and_then(|old| old.at(pointer)).unwrap_or_default();

        let mut errors = Vec::new();
        for (position, container) in containers(pod) {
            // An unchanged container passes, so that an object that is already privileged can still be updated.
            if container["securityContext"]["privileged"] == true && container != position.get(old_pod) {
                let ContainerPosition { field, index } = position;
                let pointer = format!("{pointer}/spec/{field}[{index}]/securityContext/privileged");
                let path = pointer.trim_start_matches('/').replace('/', ".");
                errors.push(FieldError::forbidden(path, "disallowed by cluster policy"));
            }
        }

        if errors.is_empty() { Ok(()) } else { Err(review.invalid_fields(errors)) }
    }
}
