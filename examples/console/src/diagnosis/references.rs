//! The ConfigMaps, Secrets and claims that a pod spec refers to.

use serde_json::Value;

use super::kind::{CLAIM, CONFIG_MAP, Kind, SECRET};
use super::object::{name, namespace};
use super::{Finding, Link, Lookup, Observed};
use crate::target::{items, text};

#[derive(Debug)]
pub(crate) struct Reference<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The keys that must exist.
    keys: Vec<&'a str>,
    /// Whether the keys are mapped to other paths.
    has_items: bool,
    pub(super) optional: bool,
    /// The part of the pod that refers to it, such as `volume "config"`.
    pub(super) user: String,
}

impl<'a> Reference<'a> {
    /// Reads a volume source or key selector, whose field `name_field` names the object.
    fn parse(kind: Kind, source: &'a Value, name_field: &str, user: &str) -> Option<Self> {
        let keys = items(&source["items"]).iter().chain([source]).filter_map(|it| it["key"].as_str());
        let name = source[name_field].as_str()?.to_owned();
        let optional = source["optional"] == true;
        let has_items = !items(&source["items"]).is_empty();
        Some(Self { kind, name, keys: keys.collect(), has_items, optional, user: user.to_owned() })
    }

    pub(super) fn title(&self) -> String {
        format!("{} {:?}", self.kind.name, self.name)
    }

    pub(super) fn uses(&self, key: &str) -> bool {
        self.keys.is_empty() || self.keys.contains(&key)
    }

    /// Returns the reference of a mount with this `subPath`.
    pub(super) fn narrowed_to(self, sub_path: &'a str) -> Self {
        let key = sub_path.trim_start_matches("./").trim_end_matches('/');
        if self.has_items || matches!(key, "" | ".") { self } else { Self { keys: vec![key], ..self } }
    }

    /// Returns an error if a required object or key is known to be missing.
    pub(super) fn check(&self, namespace: &str, observed: &Observed) -> Option<Finding> {
        if self.optional {
            return None;
        }
        let Self { kind, name, user, .. } = self;
        match observed.get(*kind, namespace, name) {
            Lookup::Unknown => None,
            Lookup::Missing => Some(
                Finding::error(format!("{} {name:?}, which {user} needs, does not exist", kind.name)).remedy(
                    "Create it in the pod's namespace, or correct the name. The pod then starts by itself.",
                ),
            ),
            Lookup::Found(found) => {
                let has = |key: &str| found["data"].get(key).or(found["binaryData"].get(key)).is_some();
                let key = self.keys.iter().find(|key| !has(key))?;
                let finding =
                    Finding::error(format!("{} {name:?} has no key {key:?}, which {user} needs", kind.name));
                Some(
                    finding
                        .remedy("Add the key, or correct its name. The pod then starts by itself.")
                        .about(Link::to(found)),
                )
            }
        }
    }
}

pub(crate) fn of_volumes(spec: &Value) -> Vec<Reference<'_>> {
    items(&spec["volumes"]).iter().flat_map(of_volume).collect()
}

pub(super) fn of_volume(volume: &Value) -> Vec<Reference<'_>> {
    let user = format!("volume {:?}", text(&volume["name"]));
    let mut all = Vec::new();

    all.extend(Reference::parse(CLAIM, &volume["persistentVolumeClaim"], "claimName", &user));
    all.extend(Reference::parse(SECRET, &volume["secret"], "secretName", &user));
    for source in items(&volume["projected"]["sources"]).iter().chain([volume]) {
        all.extend(Reference::parse(CONFIG_MAP, &source["configMap"], "name", &user));
        all.extend(Reference::parse(SECRET, &source["secret"], "name", &user));
    }
    all
}

pub(crate) fn of_environment(container: &Value) -> Vec<Reference<'_>> {
    let mut all = Vec::new();
    let owner = format!("container {:?}", text(&container["name"]));
    for source in items(&container["envFrom"]) {
        all.extend(Reference::parse(CONFIG_MAP, &source["configMapRef"], "name", &owner));
        all.extend(Reference::parse(SECRET, &source["secretRef"], "name", &owner));
    }
    for variable in items(&container["env"]) {
        let source = &variable["valueFrom"];
        let user = format!("variable {} of {owner}", text(&variable["name"]));
        all.extend(Reference::parse(CONFIG_MAP, &source["configMapKeyRef"], "name", &user));
        all.extend(Reference::parse(SECRET, &source["secretKeyRef"], "name", &user));
    }
    all
}

pub(crate) fn of_pull_secrets(spec: &Value) -> Vec<Reference<'_>> {
    let secrets = items(&spec["imagePullSecrets"]).iter();
    secrets.filter_map(|secret| Reference::parse(SECRET, secret, "name", "the image pull")).collect()
}

pub(crate) fn of_spec(spec: &Value) -> Vec<Reference<'_>> {
    let containers = items(&spec["initContainers"]).iter().chain(items(&spec["containers"]));
    of_volumes(spec)
        .into_iter()
        .chain(containers.flat_map(of_environment))
        .chain(of_pull_secrets(spec))
        .collect()
}

/// Returns the names of a pod's claims, including those of its ephemeral volumes.
pub(crate) fn claim_names(pod: &Value) -> impl Iterator<Item = String> {
    items(&pod["spec"]["volumes"]).iter().filter_map(move |volume| match volume.get("ephemeral") {
        Some(_) => Some(format!("{}-{}", name(pod), text(&volume["name"]))),
        None => volume["persistentVolumeClaim"]["claimName"].as_str().map(Into::into),
    })
}

/// Returns the first of a pod's `references` that is broken.
pub(super) fn first_broken(
    pod: &Value,
    references: &[Reference<'_>],
    observed: &Observed,
) -> Option<Finding> {
    references.iter().find_map(|reference| reference.check(namespace(pod), observed))
}
