//! Plans the binding or provisioning of one PVC.

use super::bind::{bind, set_status};
use super::find::{find_best_match, is_bound_to_claim, mismatch};
use super::{ClaimView, is_bound};
use crate::objects::metadata::annotation;
use crate::objects::storage::{PROVISIONER, SELECTED_NODE, claim_of, requested_class};
use crate::runner::{Action, EventToRecord, Plan, Severity, reference};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::json;
use std::time::Duration;

/// The interval at which a pending PVC's Event is repeated, so that it does not expire.
const EVENT_REFRESH_PERIOD: Duration = Duration::from_secs(600);

pub(super) fn plan(view: &ClaimView) -> Plan {
    let claim = view.claim.as_ref();
    let volume_name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    let names_volume = volume_name.is_some_and(|name| !name.is_empty());
    if is_bound(claim) {
        return Plan::of(sync_bound_claim(view, names_volume));
    }

    let actions = if names_volume { sync_prebound_claim(view) } else { sync_unbound_claim(view) };
    Plan::of(actions).again_after(EVENT_REFRESH_PERIOD)
}

fn event(claim: &PersistentVolumeClaim, severity: Severity, reason: &'static str, message: String) -> Action {
    EventToRecord { about: reference(claim), severity, reason, message }.into()
}

/// Sets a PVC's phase and clears the volume details from its status. Returns no action if the status is up to date.
fn set_unbound_phase(claim: &PersistentVolumeClaim, phase: &str) -> Vec<Action> {
    let status = claim.status.clone().unwrap_or_default();
    let is_up_to_date = status.phase.as_deref() == Some(phase)
        && status.access_modes.is_none()
        && status.capacity.is_none_or(|capacity| capacity.is_empty());
    if is_up_to_date {
        return Vec::new();
    }

    let cleared = json!({
        "phase": phase,
        "accessModes": null,
        "capacity": null,
        "currentVolumeAttributesClassName": null,
    });
    vec![set_status(claim, cleared)]
}

/// Syncs a bound PVC: it stays bound to its PV, or becomes `Lost` and is never bound to another.
fn sync_bound_claim(view: &ClaimView, names_volume: bool) -> Vec<Action> {
    let claim = view.claim.as_ref();
    let (reason, message) = match view.volumes.first() {
        Some(volume) if claim_of(volume).is_none() || is_bound_to_claim(volume, claim) => {
            return bind(volume, claim);
        }
        Some(_) => {
            ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly")
        }
        None if names_volume => {
            ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!")
        }
        None => {
            ("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        }
    };

    // The Event is recorded once, when the PVC becomes lost.
    if claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost")) {
        return Vec::new();
    }
    let mut actions = set_unbound_phase(claim, "Lost");
    actions.push(event(claim, Severity::Warning, reason, message.to_owned()));
    actions
}

/// Syncs an unbound PVC that sets `volumeName`, which can bind only to that PV.
fn sync_prebound_claim(view: &ClaimView) -> Vec<Action> {
    let claim = view.claim.as_ref();
    let Some(volume) = view.volumes.first() else {
        return set_unbound_phase(claim, "Pending");
    };
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let (reason, message) = match claim_of(volume) {
        Some(_) if is_bound_to_claim(volume, claim) => return bind(volume, claim),
        Some(_) => ("FailedBinding", format!("volume {name:?} already bound to a different claim.")),
        None => match mismatch(volume, claim) {
            None => return bind(volume, claim),
            Some(why) => ("VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {why}")),
        },
    };

    let mut actions = vec![event(claim, Severity::Warning, reason, message)];
    actions.extend(set_unbound_phase(claim, "Pending"));
    actions
}

/// Syncs an unbound PVC without `volumeName`: binds the best matching PV, or requests dynamic provisioning.
fn sync_unbound_claim(view: &ClaimView) -> Vec<Action> {
    let claim = view.claim.as_ref();
    let mode = view.class.as_ref().and_then(|class| class.volume_binding_mode.as_deref());
    let delays_binding = mode == Some("WaitForFirstConsumer");
    if let Some(volume) = find_best_match(claim, &view.volumes, delays_binding) {
        return bind(volume, claim);
    }

    // A PVC that was created before there was a default class gets it retroactively.
    if requested_class(claim).is_none()
        && let Some(class) = &view.default_class
    {
        let mut claim = claim.clone();
        claim.spec.get_or_insert_default().storage_class_name = Some(class.clone());
        return vec![Action::Update(claim.into())];
    }

    let class_name = requested_class(claim).unwrap_or_default();
    let mut actions = if delays_binding && annotation(&claim.metadata, SELECTED_NODE).is_none() {
        vec![wait_for_consumer_event(claim, &view.unscheduled_pods)]
    } else if class_name.is_empty() {
        let message = "no persistent volumes available for this claim and no storage class is set";
        vec![event(claim, Severity::Normal, "FailedBinding", message.to_owned())]
    } else {
        provision(claim, class_name, view.class.as_deref())
    };
    actions.extend(set_unbound_phase(claim, "Pending"));
    actions
}

fn wait_for_consumer_event(claim: &PersistentVolumeClaim, pods: &[String]) -> Action {
    let (reason, message) = match pods {
        [] => ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned()),
        [pod] => ("WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
        pods => ("WaitForPodScheduled", format!("waiting for pods {} to be scheduled", pods.join(","))),
    };
    event(claim, Severity::Normal, reason, message)
}

/// Annotates a PVC with its StorageClass's provisioner, which responds by creating a PV that is pre-bound to
/// the PVC.
fn provision(claim: &PersistentVolumeClaim, name: &str, class: Option<&StorageClass>) -> Vec<Action> {
    let Some(class) = class else {
        return vec![provisioning_failed(claim, format!("storageclass.storage.k8s.io {name:?} not found"))];
    };

    // In-tree provisioners are not implemented, and `kubernetes.io/no-provisioner` never provisions.
    let provisioner = class.provisioner.as_str();
    if provisioner.starts_with("kubernetes.io/") {
        return vec![provisioning_failed(claim, format!("no volume plugin matched name: {provisioner}"))];
    }

    let mut actions = Vec::new();
    let mut annotated = claim.clone();
    let annotations = annotated.metadata.annotations.get_or_insert_default();
    for key in PROVISIONER {
        annotations.insert(key.to_owned(), provisioner.to_owned());
    }
    if annotated != *claim {
        actions.push(Action::Update(annotated.into()));
    }

    let has_node = annotation(&claim.metadata, SELECTED_NODE).is_some();
    if provisioner == crate::storage::localpath::PROVISIONER && !has_node {
        let message = crate::storage::localpath::needs_delayed_binding(provisioner, name);
        actions.push(provisioning_failed(claim, message));
    } else {
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by \
             the system administrator. If volume creation is delayed, please verify that the provisioner is \
             running and correctly registered."
        );
        actions.push(event(claim, Severity::Normal, "ExternalProvisioning", message));
    }
    actions
}

fn provisioning_failed(claim: &PersistentVolumeClaim, message: String) -> Action {
    event(claim, Severity::Warning, "ProvisioningFailed", message)
}
