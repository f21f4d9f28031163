//! Finds an object's owners, its dependents, and the objects that it uses or is used by.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube_ctrl_informer::Field;
use serde::Serialize;

use crate::diagnosis::ingress_rule::Rule;
use crate::diagnosis::kind::{
    CLAIM, DEPLOYMENT, JOB, Kind, NODE, REPLICA_SET, SECRET, SERVICE, SERVICE_ACCOUNT, STORAGE_CLASS, VOLUME,
};
use crate::diagnosis::object::{
    Labels, Metadata, SelectsPods, ServiceExt, SpecAndStatus, Workload, api_group,
};
use crate::diagnosis::{Link, Object, Observed, cron_job, references};

const MAX_LINKS: usize = 8;

/// The objects that are related to another in one way.
#[derive(Debug, Serialize)]
pub(super) struct Relation {
    title: &'static str,
    links: Vec<Link>,
    /// Whether links were left out.
    more: bool,
}

impl Relation {
    /// Keeps the first links, without repeated ones.
    fn new(title: &'static str, mut links: Vec<Link>) -> Self {
        // A field may name no object, as `storageClassName: ""` does.
        links.retain(|link| !link.name.is_empty());
        let mut seen = BTreeSet::new();
        links.retain(|link| seen.insert(link.clone()));

        let more = links.len() > MAX_LINKS;
        links.truncate(MAX_LINKS);
        Self { title, links, more }
    }
}

/// Returns the relations in which the object has at least one link.
pub(super) fn of(object: &Object, observed: &Observed) -> Vec<Relation> {
    let mut relations = vec![
        Relation::new("Owners", owners(object, observed)),
        Relation::new("Dependents", dependents(object, observed)),
        Relation::new("Uses", uses(object)),
        Relation::new("Used by", users(object, observed)),
    ];
    relations.retain(|relation| !relation.links.is_empty());
    relations
}

/// Returns the owners, and the Deployment or CronJob above a ReplicaSet or Job.
fn owners(object: &Object, observed: &Observed) -> Vec<Link> {
    let mut links = direct_owners(object);

    for link in direct_owners(object) {
        if let Some(kind @ (REPLICA_SET | JOB)) = Kind::find(&link.group, &link.kind)
            && let Some(owner) = observed.get_object(kind, &link.namespace, &link.name).found()
        {
            links.extend(direct_owners(owner));
        }
    }
    links
}

fn direct_owners(object: &Object) -> Vec<Link> {
    object
        .owner_references()
        .iter()
        .map(|reference| Link {
            group: api_group(&reference.api_version).to_owned(),
            kind: reference.kind.clone(),
            namespace: object.namespace().to_owned(),
            name: reference.name.clone(),
        })
        .collect()
}

fn dependents(object: &Object, observed: &Observed) -> Vec<Link> {
    match object {
        Object::Workload(deployment) if deployment.kind == DEPLOYMENT => {
            deployment_dependents(deployment, observed)
        }
        Object::Workload(workload) => owned_pods(&**workload, observed),
        Object::Job(job) => owned_pods(&**job, observed),
        Object::CronJob(cron_job) => {
            let jobs = cron_job::jobs_of(cron_job, observed).unwrap_or_default();
            jobs.iter().map(|job| job.link()).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the pods, and the ReplicaSets that are not just kept as history.
fn deployment_dependents(deployment: &Workload, observed: &Observed) -> Vec<Link> {
    let sets = observed.replica_sets_of(deployment);
    let pods = observed.pods_of(deployment).unwrap_or_default();

    let current_sets = sets.iter().filter(|set| !set.is_scaled_to_zero()).map(|set| set.link());
    current_sets.chain(pods.iter().map(|pod| pod.link())).collect()
}

fn owned_pods(owner: &impl SelectsPods, observed: &Observed) -> Vec<Link> {
    let pods = observed.pods_of(owner).unwrap_or_default();
    pods.iter().filter(|pod| pod.is_owned_by(owner)).map(|pod| pod.link()).collect()
}

fn uses(object: &Object) -> Vec<Link> {
    match object {
        Object::Claim(claim) => used_by_claim(claim),
        Object::Volume(volume) => used_by_volume(volume),
        Object::Ingress(ingress) => used_by_ingress(ingress),
        _ => pod_spec(object).map_or_default(|spec| used_by_pod(spec, object.namespace())),
    }
}

/// Returns the spec of a pod, or of the pods that an object creates.
fn pod_spec(object: &Object) -> Option<&PodSpec> {
    match object {
        Object::Pod(pod) => Some(pod.spec()),
        Object::Workload(workload) => Some(&workload.pod_spec),
        Object::Job(job) => job.spec().template.spec.as_ref(),
        Object::CronJob(cron_job) => cron_job.spec().job_template.spec.as_ref()?.template.spec.as_ref(),
        _ => None,
    }
}

fn used_by_pod(spec: &PodSpec, namespace: &str) -> Vec<Link> {
    let mut links = Vec::new();
    if let Some(name) = spec.node_name.as_deref() {
        links.push(Link::new(NODE, namespace, name));
    }
    for reference in references::of_spec(spec) {
        links.push(Link::new(reference.kind, namespace, reference.name));
    }
    if let Some(name) = spec.service_account_name.as_deref() {
        links.push(Link::new(SERVICE_ACCOUNT, namespace, name));
    }
    links
}

fn used_by_claim(claim: &PersistentVolumeClaim) -> Vec<Link> {
    let mut links = Vec::new();
    if let Some(name) = claim.spec().volume_name.as_deref() {
        links.push(Link::new(VOLUME, claim.namespace(), name));
    }
    if let Some(name) = claim.spec().storage_class_name.as_deref() {
        links.push(Link::new(STORAGE_CLASS, claim.namespace(), name));
    }
    links
}

fn used_by_volume(volume: &PersistentVolume) -> Vec<Link> {
    let mut links = Vec::new();
    if let Some(claim) = &volume.spec().claim_ref
        && let Some(name) = claim.name.as_deref()
    {
        links.push(Link::new(CLAIM, claim.namespace.as_deref().unwrap_or_default(), name));
    }
    if let Some(name) = volume.spec().storage_class_name.as_deref() {
        links.push(Link::new(STORAGE_CLASS, "", name));
    }
    links
}

fn used_by_ingress(ingress: &Ingress) -> Vec<Link> {
    let mut links = Vec::new();
    for rule in Rule::all(ingress) {
        if let Some(name) = rule.service_name() {
            links.push(Link::new(SERVICE, ingress.namespace(), name));
        }
    }
    for entry in ingress.spec().tls.items() {
        if let Some(name) = entry.secret_name.as_deref() {
            links.push(Link::new(SECRET, ingress.namespace(), name));
        }
    }
    links
}

fn users(object: &Object, observed: &Observed) -> Vec<Link> {
    let namespace = object.namespace();

    match object {
        Object::Pod(pod) => selecting_services(pod.labels(), namespace, observed),
        Object::Workload(workload) => selecting_services(&workload.pod_labels, namespace, observed),
        Object::Service(_) => {
            let mut ingresses = observed.list::<Ingress>(namespace).unwrap_or_default();
            ingresses.retain(|ingress| is_among(object, &used_by_ingress(ingress)));
            ingresses.iter().map(|ingress| ingress.link()).collect()
        }
        Object::Claim(_) | Object::ConfigMap(_) | Object::Secret(_) => using_pods(object, observed),
        _ if Kind::find(object.group(), object.kind()) == Some(SERVICE_ACCOUNT) => {
            using_pods(object, observed)
        }
        _ => Vec::new(),
    }
}

fn selecting_services(pod_labels: &Labels, namespace: &str, observed: &Observed) -> Vec<Link> {
    let services = observed.list::<Service>(namespace).unwrap_or_default();
    services.iter().filter(|service| service.selects(pod_labels)).map(|service| service.link()).collect()
}

fn using_pods(object: &Object, observed: &Observed) -> Vec<Link> {
    let mut pods = observed.list::<Pod>(object.namespace()).unwrap_or_default();
    pods.retain(|pod| is_among(object, &used_by_pod(pod.spec(), pod.namespace())));
    pods.iter().map(|pod| pod.link()).collect()
}

fn is_among(object: &Object, links: &[Link]) -> bool {
    links.iter().any(|link| link.kind == object.kind() && link.name == object.name())
}
