//! Diagnoses a PersistentVolume, and finds one whose node or data is gone.
//!
//! Missing data shows only in the kubelet's Events about a pod. Asking the kubelet would need `nodes/proxy`, which few
//! users have, and a stock kubelet could not answer.

use k8s_openapi::api::core::v1::{
    Event, Node, NodeSelectorRequirement, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Field;

use super::claim::BUILT_IN_PROVISIONER;
use super::object::{Conditions, EventExt, Metadata, PodExt, SpecAndStatus, is_before, timestamp};
use super::pod::MAX_PODS;
use super::{Container, Finding, Lookup, Observed, Severity, node, references};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const NAME_FIELD: &str = "metadata.name";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The reasons of the Events about steps that follow the mounts.
const LATER_STEPS: [&str; 6] =
    ["SandboxChanged", "FailedCreatePodSandBox", "Pulling", "Pulled", "Created", "Started"];

pub(super) fn diagnose(volume: &PersistentVolume, observed: &Observed) -> Finding {
    let phase = volume.status().phase.as_deref().unwrap_or_default();
    if let Some(finding) = node_failure(volume, observed) {
        return if phase == "Bound" { finding } else { finding.with_severity(Severity::Warning) };
    }

    let owner = volume.spec().claim_ref.as_ref();
    let namespace = owner.and_then(|owner| owner.namespace.as_deref()).unwrap_or_default();
    let name = owner.and_then(|owner| owner.name.as_deref()).unwrap_or_default();

    match phase {
        "Bound" => observed
            .get::<PersistentVolumeClaim>(namespace, name)
            .found()
            .filter(|claim| volume_name(claim) == volume.name())
            .and_then(|claim| missing_data(claim, observed))
            .unwrap_or_else(|| Finding::ok(format!("the volume is bound to claim {namespace}/{name}"))),
        "Available" => Finding::ok("the volume is available"),
        "Released" => Finding::info(format!("its claim {namespace}/{name} was deleted")),
        "Failed" => Finding::error("the volume cannot be reclaimed")
            .detail(volume.status().message.as_deref().unwrap_or_default()),
        _ => Finding::warning("the volume is not available yet"),
    }
}

/// Returns an error if the node or the data of a bound claim's volume is gone.
pub(super) fn check_claim(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    if let Some(volume) = observed.get::<PersistentVolume>("", volume_name(claim)).found()
        && let Some(finding) = node_failure(volume, observed)
    {
        return Some(finding);
    }
    missing_data(claim, observed)
}

/// Returns an error if a pod waits for a volume whose data is gone.
pub(super) fn check_pod(pod: &Pod, observed: &Observed) -> Option<Finding> {
    for name in references::claim_names(pod) {
        if let Some(claim) = observed.get::<PersistentVolumeClaim>(pod.namespace(), &name).found()
            && let Some(event) = missing_data_event(pod, claim, observed)
        {
            let cause = describe_missing_data(claim, event, observed);
            return Some(cause.causing(&format!("the pod cannot use claim {name:?}")).about(claim.link()));
        }
    }
    None
}

/// Returns an error if the volume is tied to nodes by name, and none of them is ready.
fn node_failure(volume: &PersistentVolume, observed: &Observed) -> Option<Finding> {
    let terms = &volume.spec().node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;

    let mut hosts = Vec::new();
    let mut nodes = Vec::new();
    for term in terms {
        // Other labels, such as a zone's, may have no node until an autoscaler adds one.
        let mut requirements = term.match_expressions.items().iter().chain(term.match_fields.items());
        let requirement = requirements.find(|requirement| names_nodes(requirement))?;
        for host in requirement.values.items() {
            nodes.extend(find_nodes(&requirement.key, host, observed)?);
            hosts.push(format!("{host:?}"));
        }
    }
    if hosts.is_empty() || nodes.iter().any(|node| node.is_true("Ready")) {
        return None;
    }

    let title = format!("PersistentVolume {:?}", volume.name());
    if let Some(&node) = nodes.first() {
        return Some(node::diagnose(node).causing(&format!("{title} is unavailable")).about(node.link()));
    }

    let remedy = if is_built_in(volume) {
        "Join a machine of that name with the data, or copy the data to another node and run `cluster volume move`. \
         To start empty, delete the claim and its pods."
    } else {
        "Bring the node back, or copy the data to another node and create the volume and its claim again."
    };
    Some(
        Finding::error(format!("{title} is on node {}, which does not exist", hosts.join(" or ")))
            .remedy(remedy),
    )
}

fn names_nodes(requirement: &NodeSelectorRequirement) -> bool {
    requirement.operator == "In" && [HOSTNAME_LABEL, NAME_FIELD].contains(&requirement.key.as_str())
}

/// Returns the nodes with this name or host name, or `None` if they cannot be read.
fn find_nodes<'o>(key: &str, host: &str, observed: &'o Observed) -> Option<Vec<&'o Node>> {
    if key == HOSTNAME_LABEL {
        return observed.select("", format!("{key}={host}"));
    }
    match observed.get::<Node>("", host) {
        Lookup::Found(node) => Some(vec![node]),
        Lookup::Missing => Some(Vec::new()),
        Lookup::Unknown => None,
    }
}

/// Returns an error if one of the claim's pods finds no data, and none has started since.
fn missing_data(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    let mut users = observed.list::<Pod>(claim.namespace())?;
    users.retain(|pod| references::claim_names(pod).iter().any(|name| name == claim.name()));

    let waiting = users.iter().filter(|pod| pod.is_active() && !pod.is_true("Ready")).take(MAX_PODS);
    for pod in waiting {
        if let Some(event) = missing_data_event(pod, claim, observed)
            && users.iter().all(|user| is_before(last_start(user), event.last_seen()))
        {
            return Some(describe_missing_data(claim, event, observed));
        }
    }
    None
}

/// Returns the Event that says that the claim's data is gone, unless the pod has got past that failure.
fn missing_data_event<'o>(
    pod: &Pod,
    claim: &PersistentVolumeClaim,
    observed: &'o Observed,
) -> Option<&'o Event> {
    // A stock kubelet also reports that it has timed out waiting for the volumes, which names no cause.
    let event = observed
        .events(pod)
        .into_iter()
        .find(|event| LATER_STEPS.contains(&event.reason()) || failed_volume(event).is_some())?;
    let (volume, cause) = failed_volume(event)?;

    let is_about_claim = volume == volume_name(claim) || is_source_of(claim, pod, volume);
    // The second message is about a disk image of the built-in CSI driver.
    let is_missing = (cause.contains("path \"") && cause.ends_with("does not exist"))
        || cause.ends_with(&format!("volume {:?} not found", volume_name(claim)));

    let is_current = is_before(last_start(pod), event.last_seen());
    (is_about_claim && is_missing && is_current).then_some(event)
}

/// Returns the volume and the cause in a message such as `MountVolume.SetUp failed for volume "data" : CAUSE`.
fn failed_volume(event: &Event) -> Option<(&str, &str)> {
    if !matches!(event.reason(), "FailedMount" | "FailedMapVolume") {
        return None;
    }
    event.message().split_once(" failed for volume \"")?.1.split_once("\" : ")
}

/// Whether the pod's volume of this name is the claim.
fn is_source_of(claim: &PersistentVolumeClaim, pod: &Pod, name: &str) -> bool {
    let Some(volume) = pod.spec().volumes.items().iter().find(|volume| volume.name == name) else {
        return false;
    };
    match &volume.persistent_volume_claim {
        Some(source) => source.claim_name == claim.name(),
        None => volume.ephemeral.is_some() && claim.name() == format!("{}-{name}", pod.name()),
    }
}

/// Returns when a container of the pod last started, at which time all its volumes were mounted.
fn last_start(pod: &Pod) -> Option<Timestamp> {
    let starts = Container::all(pod).into_iter().filter_map(|container| {
        container.running_since().or_else(|| timestamp(container.last_exit()?.started_at.as_ref()))
    });
    starts.max()
}

fn describe_missing_data(claim: &PersistentVolumeClaim, event: &Event, observed: &Observed) -> Finding {
    let name = volume_name(claim);
    let remedy = if observed.get::<PersistentVolume>("", name).found().is_some_and(is_built_in) {
        "Mount the node's disk, or put the data back. If the claim was deleted after the backup that the cluster was \
         restored from, run `cluster volume restore`. To start empty, delete the claim and its pods."
    } else {
        "Mount the node's disk, or put the data back at the volume's path."
    };

    let cause = failed_volume(event).map_or_default(|(_, cause)| cause);
    Finding::error(format!("the data of PersistentVolume {name:?} is missing on its node"))
        .detail(cause)
        .remedy(remedy)
}

fn is_built_in(volume: &PersistentVolume) -> bool {
    volume.annotation(PROVISIONED_BY) == Some(BUILT_IN_PROVISIONER)
}

fn volume_name(claim: &PersistentVolumeClaim) -> &str {
    claim.spec().volume_name.as_deref().unwrap_or_default()
}
