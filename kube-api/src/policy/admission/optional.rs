//! Plugins that are off by default, each a function of the object alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, list, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::{Admission, AdmissionConfig, Review, pod_security};

/// The object that is replaced is `null` where there is none.
#[derive(Debug, Clone, Copy)]
struct Plugin {
    name: &'static str,
    plural: &'static str,
    change: fn(&mut Value, &Value),
    refusal: fn(&Value, &Value) -> Option<String>,
}

const OF_PODS: Plugin = Plugin { name: "", plural: "pods", change: |_, _| {}, refusal: |_, _| None };
const PLUGINS: [Plugin; 4] = [
    Plugin { name: "LimitPodHardAntiAffinityTopology", refusal: wide_anti_affinity, ..OF_PODS },
    Plugin { name: "AlwaysPullImages", change: pull_always, refusal: lazy_pull, ..OF_PODS },
    Plugin { name: "ExtendedResourceToleration", change: tolerate_resources, ..OF_PODS },
    Plugin {
        name: "DenyServiceExternalIPs",
        plural: "services",
        refusal: super::external_ips::refusal,
        ..OF_PODS
    },
];
const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub(super) fn has(name: &str) -> bool {
    PLUGINS.iter().any(|plugin| plugin.name == name)
}

/// Those that the settings ask for.
pub(super) fn steps(config: &AdmissionConfig) -> impl Iterator<Item = Arc<dyn Admission>> {
    let wanted = PLUGINS.into_iter().filter(|plugin| config.enable.iter().any(|name| name == plugin.name));
    let unprivileged = (!config.allow_privileged).then(|| Arc::new(Unprivileged) as _);
    wanted.map(|plugin| Arc::new(plugin) as _).chain(unprivileged)
}

#[async_trait]
impl Admission for Plugin {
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
        (self.change)(new, old.unwrap_or_default());
        Ok(())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        new: Option<&Value>,
        old: Option<&Value>,
        _: &dyn Lookup,
    ) -> Result<()> {
        let refusal = new.and_then(|new| (self.refusal)(new, old.unwrap_or_default()));
        refusal.map_or(Ok(()), |detail| Err(Error::forbidden(review.target(), detail)))
    }
}

/// All containers of a pod, with the list and the place of each.
fn containers(pod: &Value) -> impl Iterator<Item = (&'static str, usize, &Value)> {
    CONTAINERS
        .into_iter()
        .flat_map(|of| list(&pod["spec"][of], "").iter().enumerate().map(move |(at, one)| (of, at, one)))
}

/// Containers with a new image that a node might take from what it has.
fn unpulled(pod: &Value, old: &Value) -> Vec<(&'static str, usize)> {
    let new = containers(pod).filter(|(of, at, one)| one["image"] != old["spec"][*of][*at]["image"]);
    new.filter(|(.., one)| one["imagePullPolicy"] != "Always").map(|(of, at, _)| (of, at)).collect()
}

fn pull_always(pod: &mut Value, old: &Value) {
    for (of, at) in unpulled(pod, old) {
        pod["spec"][of][at]["imagePullPolicy"] = "Always".into();
    }
}

fn lazy_pull(pod: &Value, old: &Value) -> Option<String> {
    let (of, at) = *unpulled(pod, old).first()?;
    let policy = text(&pod["spec"][of][at], "/imagePullPolicy");
    Some(
        FieldError::not_supported(format!("spec.{of}[{at}].imagePullPolicy"), policy, &["Always"])
            .to_string(),
    )
}

fn tolerate_resources(pod: &mut Value, _: &Value) {
    let names = containers(pod)
        .filter_map(|(.., one)| one["resources"]["requests"].as_object())
        .flat_map(|all| all.keys());
    let extended: BTreeSet<_> =
        names.filter(|name| name.contains('/') && !name.contains("kubernetes.io/")).collect();
    let wanted =
        extended.into_iter().map(|key| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"}));
    let known = list(pod, "/spec/tolerations");
    let all: Vec<Value> = known.iter().cloned().chain(wanted.filter(|one| !known.contains(one))).collect();
    if !all.is_empty() {
        field_mut(pod, "spec").insert("tolerations".to_owned(), all.into());
    }
}

fn wide_anti_affinity(pod: &Value, old: &Value) -> Option<String> {
    const HOST: &str = "kubernetes.io/hostname";
    let terms = list(pod, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
    let key =
        terms.iter().map(|term| text(term, "/topologyKey")).find(|key| *key != HOST && old.is_null())?;
    Some(format!(
        "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOST} is allowed"
    ))
}

/// Refuses containers that become privileged, in pods and in what makes pods.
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
        let Some(place) = pod_security::pod_place(review) else { return Ok(()) };
        let [pod, old] =
            [new, old].map(|object| object.and_then(|object| object.at(place)).unwrap_or_default());
        let is_privileged = |one: &Value| one["securityContext"]["privileged"] == true;
        let found =
            containers(pod).filter(|(of, at, one)| is_privileged(one) && *one != &old["spec"][*of][*at]);
        let paths = found.map(|(of, at, _)| format!("{place}/spec/{of}[{at}]/securityContext/privileged"));
        let errors = paths
            .map(|path| FieldError::forbidden(path[1..].replace('/', "."), "disallowed by cluster policy"));
        let errors: Vec<_> = errors.collect();
        let (kind, group) = (review.kind.kind.to_string(), review.kind.group.to_string());
        if errors.is_empty() {
            Ok(())
        } else {
            Err(Error::Invalid { kind, group, name: review.name.to_owned(), errors })
        }
    }
}
