//! Checks that a Service's selector matches pods, and only those of one application.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container as ContainerSpec, Pod, Service};
use kube_ctrl_informer::Field;

use super::finding::worst;
use super::kind::{DAEMON_SET, DEPLOYMENT, STATEFUL_SET};
use super::object::{Labels, Metadata, PodExt, SelectsPods, ServiceExt, SpecAndStatus, Workload};
use super::text::counted;
use super::{Finding, Observed, Severity, ports, workload};

/// The number of characters that a pod's labels must share with the selector for the pod to be suggested.
const MIN_SIMILARITY: usize = 2;

/// Ranks the selected pods by how likely each is the Service's own. The least is the most likely, and earlier
/// fields weigh more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OwnPodRank {
    lacks_target_port: bool,
    lacks_service_name: bool,
    workload_name_length: usize,
}

/// Judges the `pods` that the Service selects.
pub(super) fn check(service: &Service, pods: &[&Pod], observed: &Observed) -> Finding {
    if pods.is_empty() {
        return explain_empty_selection(service, observed);
    }
    if let Some(finding) = foreign_pod(service, pods) {
        return finding;
    }
    Finding::ok(format!("selector {} matches {}", service.pod_selector(), counted(pods.len(), "pod")))
}

/// Finds a pod of another workload that runs something else. A canary differs only in its image's tag.
fn foreign_pod(service: &Service, pods: &[&Pod]) -> Option<Finding> {
    // The Service's own pod is the one that declares a target port, and whose workload is named most like the Service.
    let own = pods.iter().copied().min_by_key(|pod| {
        let workload = workload_name(pod);
        OwnPodRank {
            lacks_target_port: !declares_any_target(pod, service),
            lacks_service_name: !workload.starts_with(service.name()),
            workload_name_length: workload.len(),
        }
    })?;

    let others = pods.iter().filter(|pod| workload_name(pod) != workload_name(own));
    worst(others.filter_map(|other| compare_pods(service, own, other)))
}

fn compare_pods(service: &Service, own: &Pod, other: &Pod) -> Option<Finding> {
    let (severity, difference) = if declares_any_target(own, service) && !declares_any_target(other, service)
    {
        // Headless Services often span the components of one application, for discovery.
        let severity = if service.is_headless() { Severity::Info } else { Severity::Warning };
        (severity, "declares no target port, unlike")
    } else if images_differ(service, own, other) {
        (Severity::Info, "runs another image than")
    } else if commands_differ(service, own, other) {
        (Severity::Info, "runs another command than")
    } else {
        return None;
    };

    let text = format!(
        "selector {} also takes pod {:?}, which {difference} pod {:?}",
        service.pod_selector(),
        other.name(),
        own.name()
    );
    let remedy = "Unless that is intended, select by a label that only the Service's own pods have.";
    Some(Finding::new(severity, text).remedy(remedy).about(other.link()))
}

fn declares_any_target(pod: &Pod, service: &Service) -> bool {
    service.spec().ports.items().iter().any(|port| ports::declares_target(pod, port))
}

/// Returns the name of the pod's Deployment or other owner, or else its own.
fn workload_name(pod: &Pod) -> &str {
    // A Deployment names each ReplicaSet after itself and the template's hash.
    let owner = pod.owner_references().first().map_or(pod.name(), |owner| owner.name.as_str());
    let hash = pod.label("pod-template-hash").unwrap_or_default();
    owner.trim_suffix(hash).trim_end_matches('-')
}

/// Returns the containers that declare a target port, or all if none does.
fn servers<'a>(service: &Service, pod: &'a Pod) -> Vec<&'a ContainerSpec> {
    let containers = &pod.spec().containers;
    let targeted: Vec<&ContainerSpec> =
        containers.iter().filter(|container| is_targeted(container, service)).collect();
    if targeted.is_empty() { containers.iter().collect() } else { targeted }
}

fn is_targeted(container: &ContainerSpec, service: &Service) -> bool {
    let service_ports = service.spec().ports.items();
    container
        .ports
        .items()
        .iter()
        .any(|declared| service_ports.iter().any(|port| ports::is_target(declared, port)))
}

/// Whether each pod serves with an image that the other lacks. A shared or an added sidecar does not count.
fn images_differ(service: &Service, own: &Pod, other: &Pod) -> bool {
    let own_images: BTreeSet<&str> = servers(service, own).into_iter().map(image_basename).collect();
    let other_images: BTreeSet<&str> = servers(service, other).into_iter().map(image_basename).collect();
    !own_images.is_subset(&other_images) && !other_images.is_subset(&own_images)
}

fn commands_differ(service: &Service, own: &Pod, other: &Pod) -> bool {
    let Some(own_server) = servers(service, own).first().copied() else { return false };
    let Some(other_server) = servers(service, other).first().copied() else { return false };
    own_server.command != other_server.command || own_server.args != other_server.args
}

/// Returns the name of a container's image, without registry, tag and digest.
fn image_basename(container: &ContainerSpec) -> &str {
    let image = container.image.as_deref().unwrap_or_default();
    let tagged = image.rsplit_once('/').map_or(image, |(_path, tagged)| tagged);
    tagged.split_once([':', '@']).map_or(tagged, |(name, _version)| name)
}

/// Explains an empty selection by the workload that should have pods, or by the labels that come closest.
fn explain_empty_selection(service: &Service, observed: &Observed) -> Finding {
    let effect =
        format!("selector {} of Service {:?} matches no pod", service.pod_selector(), service.name());

    if let Some(owner) = selected_workload(service, observed) {
        let cause = workload::diagnose(owner, observed).about(owner.link());
        let text = format!("{effect}, and for {} {:?}, {}", owner.kind.name, owner.name(), cause.text);
        // The idle half of a blue/green pair is a fault only for a client.
        let severity = if owner.is_scaled_to_zero() { Severity::Info } else { Severity::Error };
        return Finding { text, severity, ..cause };
    }

    let finding = if let Some(selector) = &service.spec().selector
        && let Some(pod) = closest_pod(selector, service.namespace(), observed)
    {
        let labels = describe_mismatch(selector, pod);
        Finding::error(format!("{effect}; the closest is {:?}, with {labels}", pod.name())).about(pod.link())
    } else {
        Finding::error(effect)
    };
    finding.remedy("Make the selector match the labels of pods in the Service's namespace.")
}

/// Returns a workload whose template the Service selects, and if possible one that wants pods.
fn selected_workload<'o>(service: &Service, observed: &'o Observed) -> Option<&'o Workload> {
    [DEPLOYMENT, STATEFUL_SET, DAEMON_SET]
        .into_iter()
        .flat_map(|kind| observed.workloads(kind, service.namespace()))
        .filter(|workload| service.selects(&workload.pod_labels))
        .min_by_key(|workload| workload.is_scaled_to_zero())
}

/// Returns the pod whose labels are most like the selector, unless none is similar.
fn closest_pod<'o>(selector: &Labels, namespace: &str, observed: &'o Observed) -> Option<&'o Pod> {
    observed
        .list::<Pod>(namespace)?
        .into_iter()
        .filter(|pod| !pod.has_finished() && similarity(selector, pod) >= MIN_SIMILARITY)
        .max_by_key(|pod| similarity(selector, pod))
}

/// Sums the lengths of the common prefixes of the selector's values and the pod's labels.
fn similarity(selector: &Labels, pod: &Pod) -> usize {
    let mut total = 0;
    for (key, wanted) in selector {
        let actual = pod.label(key).unwrap_or_default();
        total += wanted.bytes().zip(actual.bytes()).take_while(|(wanted, actual)| wanted == actual).count();
    }
    total
}

/// Describes the pod's labels that do not match the selector, such as `app=web and no label tier`.
fn describe_mismatch(selector: &Labels, pod: &Pod) -> String {
    let mut differences = Vec::new();
    for (key, wanted) in selector {
        match pod.label(key) {
            Some(actual) if actual == wanted.as_str() => {}
            Some(actual) => differences.push(format!("{key}={actual}")),
            None => differences.push(format!("no label {key}")),
        }
    }
    differences.join(" and ")
}
