//! The ConfigMaps, Secrets and claims that a pod spec refers to.
//!
//! The API allows some references without a name, such as `imagePullSecrets: [{}]`. They are left out.

use k8s_openapi::api::core::v1::{Container as ContainerSpec, KeyToPath, Pod, PodSpec, Volume};
use kube_ctrl_informer::Field;

use super::kind::{CLAIM, CONFIG_MAP, Kind, SECRET};
use super::object::{Metadata, SpecAndStatus};
use super::{Finding, Lookup, Object, Observed};

/// A reference from a pod to an object in its namespace.
#[derive(Debug)]
pub(crate) struct Reference<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: &'a str,
    /// The keys that must exist. If there are none, the pod reads all keys.
    keys: Vec<&'a str>,
    /// Whether the keys are mapped to other paths.
    has_items: bool,
    pub(super) optional: bool,
    /// The part of the pod that refers to it, such as `volume "config"`.
    pub(super) user: String,
}

impl<'a> Reference<'a> {
    fn new(kind: Kind, name: &'a str, optional: Option<bool>, user: &str) -> Self {
        Self {
            kind,
            name,
            keys: Vec::new(),
            has_items: false,
            optional: optional == Some(true),
            user: user.to_owned(),
        }
    }

    fn with_key(self, key: &'a str) -> Self {
        Self { keys: vec![key], ..self }
    }

    fn with_items(self, items: &'a [KeyToPath]) -> Self {
        let keys = items.iter().map(|item| item.key.as_str()).collect();
        Self { keys, has_items: !items.is_empty(), ..self }
    }

    /// Returns the reference of a mount with this `subPath`.
    pub(super) fn narrowed_to(self, sub_path: &'a str) -> Self {
        // The path is a key only if no `items` rename the keys.
        let key = sub_path.trim_start_matches("./").trim_end_matches('/');
        if self.has_items || matches!(key, "" | ".") { self } else { self.with_key(key) }
    }

    /// Returns the kind and name, such as `ConfigMap "settings"`.
    pub(super) fn title(&self) -> String {
        format!("{} {:?}", self.kind.name, self.name)
    }

    pub(super) fn uses(&self, key: &str) -> bool {
        self.keys.is_empty() || self.keys.contains(&key)
    }

    /// Returns an error if a required object or key is known to be missing.
    pub(super) fn check(&self, namespace: &str, observed: &Observed) -> Option<Finding> {
        if self.optional {
            return None;
        }

        let title = self.title();
        let user = &self.user;
        match observed.get_object(self.kind, namespace, self.name) {
            Lookup::Unknown => None,
            Lookup::Missing => {
                let remedy =
                    "Create it in the pod's namespace, or correct the name. The pod then starts by itself.";
                Some(Finding::error(format!("{title}, which {user} needs, does not exist")).remedy(remedy))
            }
            Lookup::Found(object) => {
                let key = self.keys.iter().find(|key| !has_key(object, key))?;
                let finding = Finding::error(format!("{title} has no key {key:?}, which {user} needs"))
                    .remedy("Add the key, or correct its name. The pod then starts by itself.");
                Some(finding.about(object.link()))
            }
        }
    }
}

/// Returns the references of a pod's volumes, variables and pull Secrets.
pub(crate) fn of_spec(spec: &PodSpec) -> Vec<Reference<'_>> {
    let mut references = of_volumes(spec);
    for container in spec.init_containers.items().iter().chain(&spec.containers) {
        references.extend(of_environment(container));
    }
    references.extend(of_pull_secrets(spec));
    references
}

pub(super) fn of_volumes(spec: &PodSpec) -> Vec<Reference<'_>> {
    spec.volumes.items().iter().flat_map(of_volume).collect()
}

pub(super) fn of_volume(volume: &Volume) -> Vec<Reference<'_>> {
    let user = format!("volume {:?}", volume.name);
    let mut references = Vec::new();

    if let Some(source) = &volume.persistent_volume_claim {
        references.push(Reference::new(CLAIM, &source.claim_name, None, &user));
    }
    if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        references
            .push(Reference::new(SECRET, name, source.optional, &user).with_items(source.items.items()));
    }
    if let Some(source) = &volume.config_map {
        let reference = Reference::new(CONFIG_MAP, &source.name, source.optional, &user);
        references.push(reference.with_items(source.items.items()));
    }

    for projection in volume.projected.iter().flat_map(|projected| projected.sources.items()) {
        if let Some(source) = &projection.config_map {
            let reference = Reference::new(CONFIG_MAP, &source.name, source.optional, &user);
            references.push(reference.with_items(source.items.items()));
        }
        if let Some(source) = &projection.secret {
            let reference = Reference::new(SECRET, &source.name, source.optional, &user);
            references.push(reference.with_items(source.items.items()));
        }
    }

    references.retain(|reference| !reference.name.is_empty());
    references
}

pub(super) fn of_environment(container: &ContainerSpec) -> Vec<Reference<'_>> {
    let title = format!("container {:?}", container.name);
    let mut references = Vec::new();

    for env_from in container.env_from.items() {
        if let Some(source) = &env_from.config_map_ref {
            references.push(Reference::new(CONFIG_MAP, &source.name, source.optional, &title));
        }
        if let Some(source) = &env_from.secret_ref {
            references.push(Reference::new(SECRET, &source.name, source.optional, &title));
        }
    }

    for variable in container.env.items() {
        let Some(value_from) = &variable.value_from else { continue };
        let user = format!("variable {} of {title}", variable.name);
        if let Some(source) = &value_from.config_map_key_ref {
            references
                .push(Reference::new(CONFIG_MAP, &source.name, source.optional, &user).with_key(&source.key));
        }
        if let Some(source) = &value_from.secret_key_ref {
            references
                .push(Reference::new(SECRET, &source.name, source.optional, &user).with_key(&source.key));
        }
    }

    references.retain(|reference| !reference.name.is_empty());
    references
}

pub(super) fn of_pull_secrets(spec: &PodSpec) -> Vec<Reference<'_>> {
    spec.image_pull_secrets
        .items()
        .iter()
        .filter(|secret| !secret.name.is_empty())
        .map(|secret| Reference::new(SECRET, &secret.name, None, "the image pull"))
        .collect()
}

/// Returns the names of a pod's claims, including those of its ephemeral volumes.
pub(super) fn claim_names(pod: &Pod) -> Vec<String> {
    let mut names = Vec::new();
    for volume in pod.spec().volumes.items() {
        if volume.ephemeral.is_some() {
            names.push(format!("{}-{}", pod.name(), volume.name));
        } else if let Some(source) = &volume.persistent_volume_claim {
            names.push(source.claim_name.clone());
        }
    }
    names
}

/// Returns an error for the first of a pod's `references` that is broken.
pub(super) fn first_broken(pod: &Pod, references: &[Reference<'_>], observed: &Observed) -> Option<Finding> {
    references.iter().find_map(|reference| reference.check(pod.namespace(), observed))
}

fn has_key(object: &Object, key: &str) -> bool {
    match object {
        Object::ConfigMap(config_map) => {
            config_map.data.as_ref().is_some_and(|data| data.contains_key(key))
                || config_map.binary_data.as_ref().is_some_and(|data| data.contains_key(key))
        }
        Object::Secret(secret) => secret.keys.contains(key),
        _ => false,
    }
}
