//! Plans the PV and PVC writes of the local-path provisioner.

use super::{
    DRIVER, ERASE_ANNOTATION, LocalPathReconcileInput, PROVISIONER, ProvisionRequest, RANCHER_PROVISIONER,
    VolumeLocation,
};
use crate::objects::metadata::annotation;
use crate::objects::storage::{
    PROVISIONED_BY, SELECTED_NODE, claim_of, requested_class, requested_size, size,
};
use crate::runner::{Action, Delete, EventToRecord, Patch, Plan, Severity, Target, TypedResource, reference};
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, LocalVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ObjectMeta;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The PV annotation that names the node holding the volume's directory.
pub const NODE_ANNOTATION: &str = "kube-node/local-path-node";
/// The PV annotation with the path of a sized volume's file. It is only for display.
const FILE_ANNOTATION: &str = "kube-node/local-path-file";
/// The PV annotation that stands in for its StorageClass's [`ERASE_ANNOTATION`] once that class is gone.
const CLASS_ERASES_ANNOTATION: &str = "kube-node/class-erases-on-delete";
/// The node label that a PV's node affinity matches.
pub(super) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The standard external provisioner finalizer, which keeps a PV until its directory is removed.
const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";
/// The retry interval after a failure to remove a directory.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A PVC or its StorageClass asks for a feature that local-path lacks. The text goes into the PVC's Event.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnsupportedClaim {
    #[error("local-path does not support the parameter {key}: {value:?}")]
    Parameter { key: String, value: String },
    #[error("local-path does not support block volumes, except in a StorageClass with the parameter sized")]
    BlockVolume,
    #[error("local-path does not support data sources")]
    DataSource,
    #[error("local-path does not support selectors")]
    Selector,
}

/// Derives the PV name from the PVC's UID, so that retries use the same name.
pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default())
}

fn parameter<'a>(class: &'a StorageClass, key: &str) -> Option<&'a String> {
    class.parameters.as_ref()?.get(key)
}

fn is_sized(class: &StorageClass) -> bool {
    parameter(class, "sized").is_some_and(|sized| sized == "true")
}

fn unsupported_parameters(class: &StorageClass) -> impl Iterator<Item = (&String, &String)> {
    class.parameters.iter().flatten().filter(move |(key, value)| match key.as_str() {
        "sized" => !matches!(value.as_str(), "true" | "false"),
        "fsType" => !is_sized(class),
        _ => true,
    })
}

/// Builds the provisioning request for a PVC.
pub(super) fn provision_request(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
) -> Result<ProvisionRequest, UnsupportedClaim> {
    let spec = claim.spec.clone().unwrap_or_default();
    let block = spec.volume_mode.as_deref() == Some("Block");

    // Rancher's parameters only choose the directory's path, and its provisioner ignores any others.
    if class.provisioner != RANCHER_PROVISIONER
        && let Some((key, value)) = unsupported_parameters(class).next()
    {
        return Err(UnsupportedClaim::Parameter { key: key.clone(), value: value.clone() });
    }
    if block && !is_sized(class) {
        return Err(UnsupportedClaim::BlockVolume);
    }
    if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        return Err(UnsupportedClaim::DataSource);
    }
    if spec.selector.is_some() {
        return Err(UnsupportedClaim::Selector);
    }

    let mut request = ProvisionRequest::new(node, volume_name(claim));
    request.block = block;
    if is_sized(class) {
        request.bytes = Some(u64::try_from(requested_size(claim).value()).unwrap_or(u64::MAX));
    }
    if !block && is_sized(class) {
        request.fs_type = parameter(class, "fsType").cloned().unwrap_or_default();
    }
    Ok(request)
}

fn phase(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

/// Whether a PV should be reclaimed: it is released and has the `Delete` policy. A PV whose `claimRef` UID
/// was cleared is reserved for a new PVC, and is kept.
pub(super) fn is_released(volume: &PersistentVolume) -> bool {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let owner = claim_of(volume).and_then(|claim| claim.uid.as_deref());
    matches!(phase(volume), Some("Released" | "Failed"))
        && policy == Some("Delete")
        && owner.is_some_and(|uid| !uid.is_empty())
}

/// Whether a deleted PV only needs its finalizer removed, because its directory is retained.
pub(super) fn is_deleted_with_retained_data(volume: &PersistentVolume) -> bool {
    let has_finalizer = volume.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER);
    let is_deleting = volume.metadata.deletion_timestamp.is_some();
    has_finalizer && is_deleting && phase(volume) != Some("Bound") && !is_released(volume)
}

fn has_flag(metadata: &ObjectMeta, key: &str) -> bool {
    annotation(metadata, key) == Some("true")
}

/// Whether a PVC's data is not to be kept. That of an ephemeral volume is scratch, and would push out the valuable.
fn claim_asks_to_erase(claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    let is_ephemeral = owners
        .any(|owner| owner.controller == Some(true) && owner.api_version == "v1" && owner.kind == "Pod");
    is_ephemeral || has_flag(&claim.metadata, ERASE_ANNOTATION)
}

/// Whether a released volume skips the trash. `class` is `None` if it no longer exists.
pub(super) fn is_erased_at_once(volume: &PersistentVolume, class: Option<&StorageClass>) -> bool {
    let class_erases = match class {
        Some(class) => has_flag(&class.metadata, ERASE_ANNOTATION),
        None => has_flag(&volume.metadata, CLASS_ERASES_ANNOTATION),
    };
    class_erases || has_flag(&volume.metadata, ERASE_ANNOTATION)
}

/// Whether the PV does not yet have its PVC's choice about erasing, which must outlast the PVC. Anybody can name a PV
/// in a PVC, so only the PV's own counts.
pub(super) fn needs_erase_annotation(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let is_own_claim = claim_of(volume).is_some_and(|own| own.uid == claim.metadata.uid);
    is_own_claim && claim_asks_to_erase(claim) != has_flag(&volume.metadata, ERASE_ANNOTATION)
}

fn copy_erase_annotation(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Action {
    let value = if claim_asks_to_erase(claim) { Some("true") } else { None };
    let body = json!({"metadata": {"uid": volume.metadata.uid, "annotations": {ERASE_ANNOTATION: value}}});
    Patch { target: Target::of(volume), subresource: None, body }.into()
}

fn is_csi_volume(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some())
}

pub(super) fn needs_expansion(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let Some(status) = &claim.status else { return false };
    if status.phase.as_deref() != Some("Bound") {
        return false;
    }

    let requested = requested_size(claim);
    let volume_capacity = size(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()));
    if volume_capacity.is_some_and(|capacity| capacity < requested) {
        return true;
    }

    // For a volume with an enforced size, the PVC's capacity is updated only once the kubelet has expanded
    // the volume.
    !is_csi_volume(volume) && size(status.capacity.as_ref()).is_some_and(|capacity| capacity < requested)
}

fn event<K: TypedResource>(about: &K, severity: Severity, reason: &'static str, message: String) -> Action {
    EventToRecord { about: reference(about), severity, reason, message }.into()
}

/// Returns the message for a PVC whose class does not wait for its first pod.
pub(crate) fn needs_delayed_binding(provisioner: &str, class: &str) -> String {
    format!(
        "{provisioner} creates a volume on the node of the claim's first pod, so StorageClass {class:?} needs \
         volumeBindingMode: WaitForFirstConsumer"
    )
}

pub(super) fn plan(view: &LocalPathReconcileInput) -> Plan {
    let plan = Plan::of(plan_actions(view));
    if matches!(view, LocalPathReconcileInput::Released(_, Err(_))) {
        plan.again_after(REMOVE_RETRY_INTERVAL)
    } else {
        plan
    }
}

fn plan_actions(view: &LocalPathReconcileInput) -> Vec<Action> {
    match view {
        LocalPathReconcileInput::Wanted { claim, class, host, folder: Ok(path) } => {
            let message = format!("Successfully provisioned volume {}", volume_name(claim));
            let location = VolumeLocation {
                volume: volume_name(claim),
                node: annotation(&claim.metadata, SELECTED_NODE).unwrap_or_default().to_owned(),
                host: host.clone(),
                path: path.clone(),
            };
            let mut actions = vec![
                Action::Ensure(build_volume(claim, class, &location).into()),
                event(claim.as_ref(), Severity::Normal, "ProvisioningSucceeded", message),
            ];

            let ignored: Vec<&str> = unsupported_parameters(class).map(|(key, _)| key.as_str()).collect();
            if !ignored.is_empty() {
                let message =
                    format!("the volume is at {path}, whatever the class says in {}", ignored.join(", "));
                actions.push(event(claim.as_ref(), Severity::Warning, "ParametersIgnored", message));
            }
            actions
        }
        LocalPathReconcileInput::Immediate(claim) => {
            let message =
                needs_delayed_binding(RANCHER_PROVISIONER, requested_class(claim).unwrap_or_default());
            vec![event(claim.as_ref(), Severity::Warning, "ProvisioningFailed", message)]
        }
        LocalPathReconcileInput::Wanted { claim, class, folder: Err(why), .. } => {
            let class = class.metadata.name.as_deref().unwrap_or_default();
            let message = format!("failed to provision volume with StorageClass {class:?}: {why}");
            // Clear the selected node, so that the scheduler can pick another.
            let body = json!({"metadata": {"uid": claim.metadata.uid, "annotations": {SELECTED_NODE: null}}});
            let reschedule = Patch { target: Target::of(claim.as_ref()), subresource: None, body };
            vec![event(claim.as_ref(), Severity::Warning, "ProvisioningFailed", message), reschedule.into()]
        }
        LocalPathReconcileInput::Grown(claim, volume) => expand(claim, volume),
        LocalPathReconcileInput::Annotated(claim, volume) => vec![copy_erase_annotation(claim, volume)],
        // A PV that is already terminating disappears when its last finalizer is removed.
        LocalPathReconcileInput::Released(volume, Ok(())) => {
            vec![remove_finalizer(volume), Delete::of(Target::of(volume.as_ref())).into()]
        }
        LocalPathReconcileInput::Retained(volume) => vec![remove_finalizer(volume)],
        LocalPathReconcileInput::Released(volume, Err(why)) => {
            vec![event(volume.as_ref(), Severity::Warning, "VolumeFailedDelete", why.clone())]
        }
    }
}

/// Builds a PV that is pre-bound to the PVC, with node affinity to its node.
pub(super) fn build_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    location: &VolumeLocation,
) -> PersistentVolume {
    let VolumeLocation { volume, node, host, path } = location;
    let requested = claim.spec.clone().unwrap_or_default();
    let mut capacity = requested.resources.and_then(|resources| resources.requests).unwrap_or_default();
    capacity.retain(|resource, _| resource == "storage");

    let mut spec = PersistentVolumeSpec {
        capacity: Some(capacity),
        access_modes: requested.access_modes,
        volume_mode: Some(requested.volume_mode.unwrap_or_else(|| "Filesystem".to_owned())),
        mount_options: class.mount_options.clone(),
        storage_class_name: requested_class(claim).map(str::to_owned),
        persistent_volume_reclaim_policy: Some(
            class.reclaim_policy.as_deref().unwrap_or("Delete").to_owned(),
        ),
        claim_ref: Some(reference(claim)),
        node_affinity: Some(affinity_to(host)),
        ..PersistentVolumeSpec::default()
    };

    let mut annotations = BTreeMap::from([
        (PROVISIONED_BY.to_owned(), PROVISIONER.to_owned()),
        (NODE_ANNOTATION.to_owned(), node.clone()),
    ]);
    if claim_asks_to_erase(claim) {
        annotations.insert(ERASE_ANNOTATION.to_owned(), "true".to_owned());
    }
    if has_flag(&class.metadata, ERASE_ANNOTATION) {
        annotations.insert(CLASS_ERASES_ANNOTATION.to_owned(), "true".to_owned());
    }

    if is_sized(class) {
        annotations.insert(FILE_ANNOTATION.to_owned(), path.to_owned());
        spec.csi = Some(CSIPersistentVolumeSource {
            driver: DRIVER.to_owned(),
            volume_handle: volume.clone(),
            fs_type: parameter(class, "fsType").cloned(),
            ..CSIPersistentVolumeSource::default()
        });
    } else {
        spec.local = Some(LocalVolumeSource { path: path.to_owned(), fs_type: None });
    }

    let metadata = ObjectMeta {
        name: Some(volume.clone()),
        annotations: Some(annotations),
        finalizers: Some(vec![FINALIZER.to_owned()]),
        ..ObjectMeta::default()
    };
    PersistentVolume { metadata, spec: Some(spec), status: None }
}

fn affinity_to(host: &str) -> VolumeNodeAffinity {
    let on_host = NodeSelectorRequirement {
        key: HOSTNAME_LABEL.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![host.to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: Some(vec![on_host]), match_fields: None };
    VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }
}

/// Expands a volume. A plain directory has no size limit, so only the PV and PVC capacities change. A volume
/// with an enforced size is marked for expansion by the kubelet.
fn expand(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Vec<Action> {
    let size = json!({"storage": requested_size(claim).to_string()});
    let volume_patch =
        Patch { target: Target::of(volume), subresource: None, body: json!({"spec": {"capacity": size}}) };

    if !is_csi_volume(volume) {
        let status = json!({"allocatedResources": size, "capacity": size});
        return vec![volume_patch.into(), patch_claim_status(claim, &status)];
    }

    let status = json!({
        "allocatedResources": size,
        "allocatedResourceStatuses": {"storage": "NodeResizePending"},
        "conditions": [{
            "type": "FileSystemResizePending",
            "status": "True",
            "message": "Waiting for a pod on the node to finish the file system resize.",
        }],
    });
    // The PVC goes first, because the expansion is not retried once the PV has grown.
    vec![patch_claim_status(claim, &status), volume_patch.into()]
}

fn patch_claim_status(claim: &PersistentVolumeClaim, status: &Value) -> Action {
    Patch { target: Target::of(claim), subresource: Some("status"), body: json!({"status": status}) }.into()
}

fn remove_finalizer(volume: &PersistentVolume) -> Action {
    let mut finalizers = volume.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != FINALIZER);
    let meta = json!({"resourceVersion": volume.metadata.resource_version, "finalizers": finalizers});
    Patch { target: Target::of(volume), subresource: None, body: json!({"metadata": meta}) }.into()
}
