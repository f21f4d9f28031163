//! Diagnoses a PersistentVolumeClaim.

use k8s_openapi::api::core::v1::{Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube_api_values::quantity::parse_nanos;

use super::object::{Conditions, EventExt, Metadata, PodExt, SpecAndStatus, quantity};
use super::{Finding, Lookup, Observed, node, references, static_volume, volume};

/// The provisioner of a class whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
pub(super) const BUILT_IN_PROVISIONER: &str = "kube-node/local-path";
/// The provisioner that kind and k3s install.
const RANCHER_PROVISIONER: &str = "rancher.io/local-path";
/// The annotation with which the binder hands a claim to a provisioner.
const REQUESTED_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The annotation in which the scheduler names the node for which the volume is provisioned.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const RESIZE_FAILURES: [&str; 3] = ["ControllerResizeError", "NodeResizeError", "ModifyVolumeError"];

pub(super) fn diagnose(claim: &PersistentVolumeClaim, observed: &Observed) -> Finding {
    let volume_name = claim.spec().volume_name.as_deref().unwrap_or_default();

    match claim.status().phase.as_deref() {
        Some("Bound") => volume::check_claim(claim, observed)
            .or_else(|| fills_disk(claim, observed))
            .unwrap_or_else(|| diagnose_bound(claim, volume_name)),
        Some("Lost") => Finding::error(format!("the claim has lost its PersistentVolume {volume_name:?}"))
            .remedy("Restore the volume, or delete the claim and create it again."),
        _ => diagnose_unbound(claim, observed),
    }
}

fn diagnose_unbound(claim: &PersistentVolumeClaim, observed: &Observed) -> Finding {
    // A claim that names its volume waits for that one, whatever its class could provide.
    match claim.spec().volume_name.as_deref() {
        None | Some("") => diagnose_pending(claim, observed),
        Some(volume_name) => diagnose_pre_bound(claim, volume_name, observed),
    }
}

/// Returns an unfinished pod that uses the claim, if one is known.
pub(super) fn first_user<'o>(claim: &PersistentVolumeClaim, observed: &'o Observed) -> Option<&'o Pod> {
    observed.list::<Pod>(claim.namespace())?.into_iter().find(|pod| {
        !pod.has_finished() && references::claim_names(pod).iter().any(|name| name == claim.name())
    })
}

pub(super) fn requested_storage(claim: &PersistentVolumeClaim) -> &str {
    let requests = claim.spec().resources.as_ref().and_then(|resources| resources.requests.as_ref());
    quantity(requests, "storage").unwrap_or_default()
}

/// Returns a finding if the claim's node names it as a cause of its full disk.
fn fills_disk(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    let node = observed.get::<Node>("", claim.annotation(SELECTED_NODE)?).found()?;

    // The final space keeps the name from matching the start of a longer one.
    let mention = format!("PVC {}/{} ", claim.namespace(), claim.name());
    if !node.explain_condition("DiskPressure").contains(&mention) {
        return None;
    }
    Some(node::volume_shortage(node)?.about(node.link()))
}

fn diagnose_bound(claim: &PersistentVolumeClaim, volume_name: &str) -> Finding {
    if let Some(failure) = RESIZE_FAILURES.into_iter().find_map(|type_| claim.true_condition(type_)) {
        return Finding::warning("the volume cannot be changed as requested").detail(failure.explanation());
    }
    if claim.is_true("FileSystemResizePending") {
        return Finding::info("the file system grows when a pod next mounts the claim");
    }

    let request = requested_storage(claim);
    let capacity = quantity(claim.status().capacity.as_ref(), "storage").unwrap_or_default();
    if let Some(requested) = parse_nanos(request)
        && let Some(available) = parse_nanos(capacity)
        && available < requested
    {
        return Finding::warning(format!("the claim asks for {request}, but its volume has {capacity}"))
            .remedy("If this lasts, check that the volume's driver can expand it.");
    }
    Finding::ok(format!("the claim is bound to PersistentVolume {volume_name:?}"))
}

/// Diagnoses a claim that names its volume, but is not bound to it.
fn diagnose_pre_bound(claim: &PersistentVolumeClaim, volume_name: &str, observed: &Observed) -> Finding {
    let title = format!("PersistentVolume {volume_name:?}");
    let volume = match observed.get::<PersistentVolume>("", volume_name) {
        Lookup::Missing => return Finding::error(format!("{title}, which the claim names, does not exist")),
        lookup => lookup.found(),
    };

    if let Some(volume) = volume
        && let Some(owner) = &volume.spec().claim_ref
        && !may_refer_to(owner, claim)
    {
        let namespace = owner.namespace.as_deref().unwrap_or_default();
        let name = owner.name.as_deref().unwrap_or_default();
        return Finding::error(format!("{title} is reserved for another claim, {namespace}/{name}"))
            .remedy("If that claim is gone and its data may be reused, remove the volume's claimRef.")
            .about(volume.link());
    }

    match observed.last_event(claim, &["VolumeMismatch", "FailedBinding"]) {
        Some(event) => Finding::error(format!("{title} cannot be bound")).detail(event.explanation()),
        None => Finding::warning(format!("{title} is not bound yet")),
    }
}

/// Whether all the fields that `reference` sets match the claim.
fn may_refer_to(reference: &ObjectReference, claim: &PersistentVolumeClaim) -> bool {
    reference.namespace.as_deref().is_none_or(|namespace| namespace == claim.namespace())
        && reference.name.as_deref().is_none_or(|name| name == claim.name())
        && reference.uid.as_deref().is_none_or(|uid| uid == claim.uid())
}

fn diagnose_pending(claim: &PersistentVolumeClaim, observed: &Observed) -> Finding {
    let class_name = claim.spec().storage_class_name.as_deref().unwrap_or_default();
    let class = observed.get::<StorageClass>("", class_name);

    // Static volumes may have a class for which there is no StorageClass object.
    let needs_static_volume = match class {
        Lookup::Found(class) => class.provisioner == NO_PROVISIONER,
        Lookup::Missing => true,
        Lookup::Unknown => false,
    };
    if needs_static_volume && let Some(mismatch) = static_volume::check(claim, observed) {
        return mismatch;
    }

    match class {
        Lookup::Missing if class_name.is_empty() => {
            Finding::error("the claim has no StorageClass, and no PersistentVolume matches it")
                .remedy("Name a class, make one the default, or create a matching volume.")
        }
        Lookup::Missing => Finding::error(format!("StorageClass {class_name:?} does not exist"))
            .remedy("Create the class, or create the claim again with a class that exists."),
        Lookup::Found(class) => diagnose_provisioning(claim, Some(class), observed),
        Lookup::Unknown => diagnose_provisioning(claim, None, observed),
    }
}

/// Explains why a claim has got no volume from its class, which is `None` if it cannot be read.
fn diagnose_provisioning(
    claim: &PersistentVolumeClaim,
    class: Option<&StorageClass>,
    observed: &Observed,
) -> Finding {
    if let Some(event) = observed.last_event(claim, &["ProvisioningFailed"]) {
        return Finding::error("the volume cannot be provisioned").detail(event.explanation());
    }

    if let Some(finding) = awaiting_rancher(claim, observed) {
        return finding;
    }

    // The Events show the binding mode even if the class cannot be read.
    let binding_mode = class.and_then(|class| class.volume_binding_mode.as_deref());
    let is_delayed = binding_mode == Some("WaitForFirstConsumer")
        || observed.last_event(claim, &["WaitForFirstConsumer", "WaitForPodScheduled"]).is_some();
    if is_delayed && claim.annotation(SELECTED_NODE).is_none() {
        return awaiting_pod(claim, observed);
    }

    let class_name = claim.spec().storage_class_name.as_deref().unwrap_or_default();
    let provisioner = class.map_or("", |class| class.provisioner.as_str());
    if provisioner == NO_PROVISIONER {
        let remedy =
            "This class has no provisioner: create a volume with enough capacity and the same access modes.";
        return Finding::error(format!("no PersistentVolume of class {class_name:?} matches the claim"))
            .remedy(remedy);
    }

    Finding::warning(format!("the provisioner of class {class_name:?} has not created a volume yet"))
        .detail(provisioner)
        .remedy("If this lasts, check that the provisioner is installed and runs.")
}

/// Returns a finding if the claim waits for Rancher's provisioner, where the built-in one may take its place.
pub(super) fn awaiting_rancher(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    let is_waiting = claim.status().phase.as_deref() == Some("Pending")
        && claim.annotation(REQUESTED_PROVISIONER) == Some(RANCHER_PROVISIONER);
    // A provisioner that runs announces its work.
    if !is_waiting || observed.last_event(claim, &["Provisioning", "ProvisioningSucceeded"]).is_some() {
        return None;
    }

    // A stock cluster has no class of the built-in provisioner.
    if let Some(classes) = observed.list::<StorageClass>("")
        && classes.iter().all(|class| class.provisioner != BUILT_IN_PROVISIONER)
    {
        return None;
    }

    let remedy = "If it is not installed, use the built-in one: create the class and the claim again, with \
        `provisioner: kube-node/local-path`, `volumeBindingMode: WaitForFirstConsumer` and no parameters.";
    Some(
        Finding::warning(format!("provisioner {RANCHER_PROVISIONER} has not created a volume"))
            .remedy(remedy),
    )
}

fn awaiting_pod(claim: &PersistentVolumeClaim, observed: &Observed) -> Finding {
    match first_user(claim, observed) {
        Some(pod) => Finding::warning(format!("the claim is bound once pod {:?} is scheduled", pod.name()))
            .detail(&pod.explain_condition("PodScheduled"))
            .about(pod.link()),
        None => Finding::info("the claim is bound once a pod uses it"),
    }
}
