//! Finds the controller of an Ingress, and reads its annotations and its reports.

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube_ctrl_informer::Field;

use super::finding::worst;
use super::object::{EventExt, Metadata, SpecAndStatus, is_before, timestamp};
use super::policy::PROXY_DENIED;
use super::{Finding, Observed, Severity, tls};

const BUILT_IN_CONTROLLER: &str = "cluster.local/ingress";
const NGINX_CONTROLLER: &str = "k8s.io/ingress-nginx";
/// The deprecated predecessor of `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";

/// Checks that the Ingress has a class that exists.
pub(super) fn check_class(ingress: &Ingress, observed: &Observed) -> Finding {
    let Some(classes) = observed.list::<IngressClass>("") else {
        return Finding::unreadable("IngressClasses");
    };
    if let Some(class) = find_class(ingress, &classes) {
        let text = format!("class {:?} is served by {}", class.name(), controller_of_class(class));
        return Finding::ok(text).about(class.link());
    }

    let problem = match class_name(ingress) {
        None => "the Ingress has no class, and no IngressClass is the default".to_owned(),
        Some(name) => format!("IngressClass {name:?} does not exist"),
    };
    let names: Vec<&str> = classes.iter().map(|class| class.name()).collect();
    let existing = if names.is_empty() { "none".to_owned() } else { names.join(", ") };

    // Some controllers serve Ingresses without a matching class, and then publish an address.
    let severity = if addresses(ingress).is_empty() { Severity::Error } else { Severity::Info };
    Finding::new(severity, format!("{problem} (the cluster has: {existing})"))
        .remedy("Set ingressClassName to a class that exists, or install an ingress controller.")
}

/// Checks that a controller has published an address for the Ingress, and has reported no problem.
pub(super) fn check_status(ingress: &Ingress, observed: &Observed) -> Finding {
    if let Some(problem) = reported_problem(ingress, observed) {
        return problem;
    }

    let addresses = addresses(ingress);
    if addresses.is_empty() {
        return Finding::warning("no ingress controller has published an address for it")
            .remedy("Check that the controller of its class runs.");
    }
    Finding::ok(format!("it is served at {}", addresses.join(", ")))
}

/// Returns the IP addresses and host names that the controller has published.
pub(super) fn addresses(ingress: &Ingress) -> Vec<&str> {
    let Some(load_balancer) = &ingress.status().load_balancer else { return Vec::new() };
    let points = load_balancer.ingress.items();
    points.iter().filter_map(|point| point.ip.as_deref().or(point.hostname.as_deref())).collect()
}

/// Returns the annotation with this name, under any controller's prefix.
pub(super) fn controller_annotation<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a str> {
    let annotations = ingress.metadata.annotations.as_ref()?;
    let (_, value) = annotations.iter().find(|(key, _)| key.rsplit('/').next() == Some(name))?;
    Some(value.as_str())
}

/// Returns `None` if the Ingress asks for the default class.
pub(super) fn class_name(ingress: &Ingress) -> Option<&str> {
    let name = ingress.spec().ingress_class_name.as_deref().or(ingress.annotation(CLASS_ANNOTATION));
    name.filter(|name| !name.is_empty())
}

pub(super) fn is_built_in(ingress: &Ingress, observed: &Observed) -> bool {
    controller_of(ingress, observed) == Some(BUILT_IN_CONTROLLER)
}

/// Whether the controller is known to have the annotations and defaults of ingress-nginx.
pub(super) fn is_nginx_compatible(ingress: &Ingress, observed: &Observed) -> bool {
    matches!(controller_of(ingress, observed), Some(NGINX_CONTROLLER | BUILT_IN_CONTROLLER))
}

fn controller_of<'o>(ingress: &Ingress, observed: &'o Observed) -> Option<&'o str> {
    let classes = observed.list::<IngressClass>("")?;
    find_class(ingress, &classes).map(controller_of_class)
}

fn controller_of_class(class: &IngressClass) -> &str {
    class.spec.as_ref().and_then(|spec| spec.controller.as_deref()).unwrap_or_default()
}

fn find_class<'o>(ingress: &Ingress, classes: &[&'o IngressClass]) -> Option<&'o IngressClass> {
    let mut classes = classes.iter().copied();
    match class_name(ingress) {
        None => classes.find(|class| class.annotation(DEFAULT_CLASS_ANNOTATION) == Some("true")),
        Some(name) => classes.find(|class| class.name() == name),
    }
}

/// Returns the most severe of the controller's current warnings.
fn reported_problem(ingress: &Ingress, observed: &Observed) -> Option<Finding> {
    // A warning from before the last edit may be about something that has been corrected.
    let edits = ingress.metadata.managed_fields.items().iter().filter(|entry| entry.subresource.is_none());
    let last_edit = edits.filter_map(|entry| timestamp(entry.time.as_ref())).max();

    let mut problems = Vec::new();
    for event in observed.events(ingress) {
        if !event.is_warning() || is_before(event.last_seen(), last_edit) || has_own_step(event) {
            continue;
        }

        let severity = if event.reason() == "IgnoredAnnotation" { Severity::Info } else { Severity::Warning };
        let problem = Finding::new(severity, "the ingress controller has reported a problem");
        problems.push(problem.detail(event.explanation()));
    }
    worst(problems)
}

/// Whether an Event is about a Service, NetworkPolicy or TLS Secret. Events outlive their cause, so other steps judge
/// the current state of those objects.
fn has_own_step(event: &Event) -> bool {
    matches!(event.reason(), "ServiceNotFound" | PROXY_DENIED) || event.message().contains(tls::SECRET_TYPE)
}
