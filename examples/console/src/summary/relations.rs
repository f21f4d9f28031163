//! Finds an object's owners, its dependents, and what it uses or is used by.

use serde::Serialize;
use serde_json::Value;

use crate::diagnosis::ingress::Rule;
use crate::diagnosis::kind::{
    CLAIM, INGRESS, JOB, Kind, NODE, POD, REPLICA_SET, SECRET, SERVICE, SERVICE_ACCOUNT, STORAGE_CLASS,
    VOLUME,
};
use crate::diagnosis::object::{group_kind, is_owned_by, name, namespace, service_selects};
use crate::diagnosis::{Link, Observed, references, workload};
use crate::target::{items, text};

const MAX_LINKS: usize = 8;

#[derive(Debug, Serialize)]
pub(super) struct Relation {
    title: &'static str,
    links: Vec<Link>,
    /// Whether links were left out.
    more: bool,
}

pub(super) fn of(object: &Value, observed: &Observed) -> Vec<Relation> {
    let all = [
        ("Owners", owners(object, observed)),
        ("Dependents", dependents(object, observed).into_iter().map(Link::to).collect()),
        ("Uses", uses(object)),
        ("Used by", users(object, observed).into_iter().map(Link::to).collect()),
    ];
    let relation = |(title, mut links): (&'static str, Vec<Link>)| {
        let mut seen = std::collections::BTreeSet::new();
        links.retain(|link| !link.name.is_empty() && seen.insert(link.clone()));
        let more = links.len() > MAX_LINKS;
        links.truncate(MAX_LINKS);
        (!links.is_empty()).then_some(Relation { title, links, more })
    };
    all.into_iter().filter_map(relation).collect()
}

/// Returns the owners, and the Deployment or CronJob above a ReplicaSet or Job.
fn owners(object: &Value, observed: &Observed) -> Vec<Link> {
    let direct = |of: &Value| {
        Vec::from_iter(items(&of["metadata"]["ownerReferences"]).iter().map(|owner| {
            let (group, kind) = group_kind(owner);
            let name = text(&owner["name"]).into();
            Link { group: group.into(), kind: kind.into(), namespace: namespace(object).into(), name }
        }))
    };
    let parent = |link: &Link| {
        let kind =
            [REPLICA_SET, JOB].into_iter().find(|it| it.group == link.group && it.name == link.kind)?;
        observed.get(kind, &link.namespace, &link.name).found()
    };
    let mut all = direct(object);
    let above = Vec::from_iter(all.iter().filter_map(parent).flat_map(direct));
    all.extend(above);
    all
}

fn dependents<'a>(object: &Value, observed: &'a Observed) -> Vec<&'a Value> {
    let owned = |all: Option<&'a [Value]>| {
        Vec::from_iter(all.unwrap_or_default().iter().filter(|it| is_owned_by(it, object)))
    };
    match group_kind(object) {
        ("apps", "Deployment") => {
            let mut all = workload::replica_sets(object, observed);
            all.retain(|set| set["spec"]["replicas"] != 0);
            all.into_iter().chain(observed.pods_of(object).unwrap_or_default()).collect()
        }
        ("apps", "ReplicaSet" | "StatefulSet" | "DaemonSet") | ("batch", "Job") => {
            owned(observed.pods_of(object))
        }
        ("batch", "CronJob") => owned(observed.list(JOB, namespace(object))),
        _ => Vec::new(),
    }
}

fn uses(object: &Value) -> Vec<Link> {
    let spec = &object["spec"];
    let scope = namespace(object);
    let link = |kind: Kind, name: &Value| Link::new(kind, scope, text(name));
    let of_pod = |spec: &Value| {
        let named = references::of_spec(spec).into_iter().map(|it| Link::new(it.kind, scope, &it.name));
        let node = link(NODE, &spec["nodeName"]);
        let account = link(SERVICE_ACCOUNT, &spec["serviceAccountName"]);
        Vec::from_iter([node].into_iter().chain(named).chain([account]))
    };
    match group_kind(object) {
        ("", "Pod") => of_pod(spec),
        ("apps", _) | ("batch", "Job") => of_pod(&spec["template"]["spec"]),
        ("batch", "CronJob") => of_pod(&spec["jobTemplate"]["spec"]["template"]["spec"]),
        ("", "PersistentVolumeClaim" | "PersistentVolume") => {
            let claim =
                Link::new(CLAIM, text(&spec["claimRef"]["namespace"]), text(&spec["claimRef"]["name"]));
            vec![link(VOLUME, &spec["volumeName"]), claim, link(STORAGE_CLASS, &spec["storageClassName"])]
        }
        ("networking.k8s.io", "Ingress") => {
            let services =
                Rule::all(object).into_iter().map(|rule| link(SERVICE, &rule.backend["service"]["name"]));
            services.chain(items(&spec["tls"]).iter().map(|it| link(SECRET, &it["secretName"]))).collect()
        }
        _ => Vec::new(),
    }
}

fn users<'a>(object: &Value, observed: &'a Observed) -> Vec<&'a Value> {
    let all = |kind: Kind| observed.list(kind, namespace(object)).unwrap_or_default().iter();
    let selecting = |labels: &Value| Vec::from_iter(all(SERVICE).filter(|it| service_selects(it, labels)));
    let is_used_by = |user: &&Value| {
        uses(user).iter().any(|link| object["kind"] == link.kind.as_str() && link.name == name(object))
    };
    match group_kind(object) {
        ("", "Pod") => selecting(&object["metadata"]["labels"]),
        ("apps", _) => selecting(&object["spec"]["template"]["metadata"]["labels"]),
        ("", "Service") => all(INGRESS).filter(is_used_by).collect(),
        ("", "ConfigMap" | "Secret" | "PersistentVolumeClaim" | "ServiceAccount") => {
            all(POD).filter(is_used_by).collect()
        }
        _ => Vec::new(),
    }
}
