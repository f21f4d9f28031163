//! The mistakes as data, and the generator.

mod controllers;
mod network;
mod pods;
mod requests;

use fastrand::Rng;
use serde_json::{Value, json};

use super::action::Action;

pub(super) const IMAGE: &str = "localhost/busybox:1";
const MISTAKES_OF_A_SEED: usize = 4;

const CONFIG_MAPS: &str = "/api/v1/namespaces/tenant/configmaps";
const PODS: &str = "/api/v1/namespaces/tenant/pods";
const SERVICES: &str = "/api/v1/namespaces/tenant/services";
const CLAIMS: &str = "/api/v1/namespaces/tenant/persistentvolumeclaims";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/tenant/deployments";

#[derive(Clone, Copy)]
pub(crate) struct Mistake {
    pub(crate) name: &'static str,
    /// Draws the sizes and counts. The objects' names differ from those of every other mistake.
    pub(super) actions: fn(&mut Rng) -> Vec<Action>,
    pub(super) evidence: Evidence,
}

/// The sign that a mistake has had its effect, or has been stopped with its cause.
#[derive(Clone, Copy)]
pub(super) enum Evidence {
    /// A request has succeeded, and none was malformed.
    Accepted,
    /// A response contains this text.
    Refused(&'static str),
    /// kubectl with these arguments prints this text for the tenant's namespace.
    Kubectl(&'static str, &'static str),
    /// `cluster status` prints this text.
    Status(&'static str),
}

pub(crate) fn all_mistakes() -> Vec<Mistake> {
    [requests::MISTAKES, controllers::MISTAKES, pods::MISTAKES, network::MISTAKES].concat()
}

/// Looks up the mistakes whose names are separated by spaces.
pub(crate) fn named_mistakes(names: &str) -> Vec<Mistake> {
    let all = all_mistakes();
    let find = |name| *all.iter().find(|mistake| mistake.name == name).expect("a mistake's name");
    names.split_whitespace().map(find).collect()
}

/// Returns the mistakes that a seed plays at the same time.
pub(crate) fn generate(seed: u64) -> Vec<Mistake> {
    Rng::with_seed(seed).choose_multiple(all_mistakes(), MISTAKES_OF_A_SEED)
}

/// Returns text that no compression shrinks by much.
fn random_text(rng: &mut Rng, length: usize) -> String {
    std::iter::repeat_with(|| rng.alphanumeric()).take(length).collect()
}

fn config_map(rng: &mut Rng, name: &str, bytes: usize) -> Value {
    json!({"metadata": {"name": name}, "data": {"payload": random_text(rng, bytes)}})
}

/// Returns the spec of a pod whose one container runs a script.
fn pod_spec(script: &str) -> Value {
    let container = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", script]});
    json!({"containers": [container], "terminationGracePeriodSeconds": 1})
}

fn pod(name: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec})
}

/// Returns a Deployment, or with further fields a StatefulSet.
fn workload(name: &str, replicas: usize, spec: &Value) -> Value {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    json!({"metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}})
}

fn claim(name: &str) -> Value {
    json!({"metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}})
}

#[test]
fn tenant_mistakes_have_distinct_names_and_follow_from_the_seed() {
    let names = |mistakes: Vec<Mistake>| Vec::from_iter(mistakes.iter().map(|mistake| mistake.name));
    let all = names(all_mistakes());
    assert_eq!(std::collections::BTreeSet::from_iter(&all).len(), all.len());
    assert_eq!(names(generate(1)), names(generate(1)));
    assert_ne!(names(generate(1)), names(generate(2)));
}
