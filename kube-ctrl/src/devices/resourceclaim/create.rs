//! Creates and reserves the ResourceClaims of a pod.

use super::PodView;
use super::references::{self, POD_CLAIM_NAME_ANNOTATION, ResolvedClaim};
use crate::objects::metadata::annotation;
use crate::objects::pods::{self, Pod};
use crate::runner::{
    Action, EventToRecord, Patch, Plan, Severity, SuccessFailureEvents, Target, burst_size,
    controller_reference, reference,
};
use k8s_openapi::api::core::v1::{PodResourceClaim, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::BTreeMap;

const CREATION_FAILED_REASON: &str = "FailedResourceClaimCreation";
/// The maximum length of a `generateName` prefix, which leaves room for a hyphen and five random characters.
const MAX_GENERATE_NAME_LEN: usize = 57;

/// Creates a pod's missing ResourceClaims, records existing ones in its status, and adds the pod to the
/// `reservedFor` of claims that the scheduler did not reserve.
pub(super) fn plan(view: &PodView) -> Plan {
    let pod = view.pod.as_ref();
    let mut actions = Vec::new();
    let mut found = BTreeMap::new();
    let mut burst = Burst::Open { claims: 0 };
    for entry in references::pod_claim_entries(pod) {
        if is_settled(view, entry) {
            continue;
        }
        let Some(name) = &entry.resource_claim_template_name else { continue };

        if let Some(claim) = find_generated_claim(view, entry) {
            found.insert(entry.name.as_str(), claim);
            continue;
        }
        let Some(template) = view.templates.get(name) else {
            actions.push(missing_template_event(pod, entry, name));
            continue;
        };
        if burst.try_add(template) {
            actions.push(create_claim(pod, entry, template));
        }
    }

    if !found.is_empty() {
        actions.push(patch_claim_statuses(pod, &found));
    }
    actions.extend(reserve(view));
    Plan::of(actions)
}

/// Limits the ResourceClaims that one reconcile creates, since thousands of entries can name one large template.
/// Those left out follow in the next reconcile.
#[derive(Clone, Copy)]
enum Burst {
    Open { claims: usize },
    Full,
}

impl Burst {
    /// Counts one more claim from `template`, and returns whether it fits. Once one does not, no later claim does.
    fn try_add(&mut self, template: &ResourceClaimTemplate) -> bool {
        let Self::Open { claims } = *self else { return false };
        let wanted = claims + 1;
        let fits = burst_size(wanted, template) >= wanted;
        *self = if fits { Self::Open { claims: wanted } } else { Self::Full };
        fits
    }
}

/// Whether an entry of a pod's `spec.resourceClaims` already has its ResourceClaim, or needs none.
fn is_settled(view: &PodView, entry: &PodResourceClaim) -> bool {
    match references::resolve_claim(&view.pod, entry) {
        Some(ResolvedClaim { generated: false, .. }) => true,
        Some(ResolvedClaim { name, .. }) => {
            view.claims.get(name).is_some_and(|claim| references::is_owned_by_pod(&view.pod, claim))
        }
        None => references::is_unneeded(&view.pod, entry),
    }
}

/// Finds the ResourceClaim generated for an entry of a pod's `spec.resourceClaims`, even if the pod's status
/// does not list it yet.
fn find_generated_claim<'a>(view: &'a PodView, entry: &PodResourceClaim) -> Option<&'a str> {
    // If several ResourceClaims match, pick the first by name so that the choice is stable.
    view.claims
        .values()
        .filter(|claim| references::is_owned_by_pod(&view.pod, claim))
        .filter(|claim| annotation(&claim.metadata, POD_CLAIM_NAME_ANNOTATION) == Some(entry.name.as_str()))
        .filter_map(|claim| claim.metadata.name.as_deref())
        .min()
}

fn create_claim(pod: &Pod, entry: &PodResourceClaim, template: &ResourceClaimTemplate) -> Action {
    let template_meta = template.spec.given().and_then(|spec| spec.metadata.clone()).unwrap_or_default();
    let mut annotations = template_meta.annotations.unwrap_or_default();
    annotations.insert(POD_CLAIM_NAME_ANNOTATION.to_owned(), entry.name.clone());
    let metadata = ObjectMeta {
        namespace: pod.metadata.namespace.clone(),
        generate_name: Some(generate_name_prefix(
            pod.metadata.name.as_deref().unwrap_or_default(),
            &entry.name,
        )),
        annotations: Some(annotations),
        labels: template_meta.labels,
        owner_references: Some(vec![controller_reference(pod)]),
        ..ObjectMeta::default()
    };
    let claim = ResourceClaim { metadata, spec: template.spec.clone().value().spec, status: None };

    let announce = SuccessFailureEvents {
        about: reference(pod),
        done: None,
        // The ResourceClaim has only a `generateName`, so the name in upstream's Event message is empty.
        failed: (
            CREATION_FAILED_REASON,
            format!("PodResourceClaim {}: create ResourceClaim : ", entry.name).into(),
        ),
    };
    Action::Create(claim.into(), Some(Box::new(announce)))
}

/// Builds the `generateName` prefix `<pod>-<entry>-`, shortening both parts proportionally if it is too long.
fn generate_name_prefix(pod: &str, entry: &str) -> String {
    let prefix = format!("{pod}-{entry}-");
    if prefix.len() <= MAX_GENERATE_NAME_LEN {
        return prefix;
    }

    // Object names are ASCII, so byte and character counts are equal.
    let pod: String = pod.chars().take(pod.len() * MAX_GENERATE_NAME_LEN / prefix.len()).collect();
    let entry: String = entry.chars().take(entry.len() * MAX_GENERATE_NAME_LEN / prefix.len()).collect();
    format!("{pod}-{entry}")
}

fn missing_template_event(pod: &Pod, entry: &PodResourceClaim, template: &str) -> Action {
    let message = format!(
        "PodResourceClaim {}: resource claim template {template:?}: resourceclaimtemplate.resource.k8s.io {template:?} not found",
        entry.name
    );
    EventToRecord {
        about: reference(pod),
        severity: Severity::Warning,
        reason: CREATION_FAILED_REASON,
        message,
    }
    .into()
}

/// Adds ResourceClaim names to the pod's `resourceClaimStatuses`, keeping the existing entries.
fn patch_claim_statuses(pod: &Pod, found: &BTreeMap<&str, &str>) -> Action {
    let mut statuses = Vec::new();
    for status in pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten()) {
        if !found.contains_key(status.name.as_str()) {
            statuses.push(status.clone());
        }
    }
    for (&name, &claim) in found {
        statuses.push(PodResourceClaimStatus {
            name: name.to_owned(),
            resource_claim_name: Some(claim.to_owned()),
        });
    }

    let body = json!({
        "metadata": {"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version},
        "status": {"resourceClaimStatuses": statuses},
    });
    Patch { target: Target::of(pod), subresource: Some("status"), body }.into()
}

/// Reserves allocated ResourceClaims for a pod that was bound to its node without the scheduler.
fn reserve(view: &PodView) -> Vec<Action> {
    let pod = view.pod.as_ref();
    if pods::node_name(pod).is_empty() {
        return Vec::new();
    }

    let consumer = ResourceClaimConsumerReference {
        resource: "pods".to_owned(),
        name: pod.metadata.name.clone().unwrap_or_default(),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        ..ResourceClaimConsumerReference::default()
    };

    let mut actions = Vec::new();
    for entry in references::pod_claim_entries(pod) {
        let Some(resolved) = references::resolve_claim(pod, entry) else { continue };
        let Some(claim) = view.claims.get(resolved.name) else { continue };

        // A generated claim with the right name may still be another pod's.
        let may_use = !resolved.generated || references::is_owned_by_pod(pod, claim);
        if may_use && references::can_be_reserved(pod, claim) {
            let mut claim = claim.as_ref().clone();
            let status = claim.status.get_or_insert_default();
            status.reserved_for.get_or_insert_default().push(consumer.clone());
            actions.push(Action::UpdateStatus(claim.into()));
        }
    }
    actions
}
