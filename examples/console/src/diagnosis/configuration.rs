//! Compares a pod's ConfigMaps and Secrets with what its containers got from them.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Field;
use serde_json::Value;

use super::finding::worst;
use super::kind::{CLAIM, CONFIG_MAP};
use super::object::{Metadata, RedactedSecret, SpecAndStatus, is_before, timestamp};
use super::references::{self, Reference};
use super::{Container, Finding, Link, Lookup, Object, Observed, Severity};

const LAST_APPLIED: &str = "f:kubectl.kubernetes.io/last-applied-configuration";
/// A ConfigMap that is not compared, since admission mounts it in every pod and clients reload it.
const ROOT_CA: &str = "kube-root-ca.crt";

/// The way in which a container reads an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Channel {
    Environment,
    SubPath,
    Volume,
}

/// A ConfigMap or Secret that a container reads.
struct Input<'a> {
    reference: Reference<'a>,
    channel: Channel,
}

/// Returns the most severe difference for a container that runs, or has run.
pub(super) fn check(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    if container.running_since().is_none() && container.last_exit().is_none() {
        return None;
    }

    let inputs = inputs(container);
    worst(inputs.iter().filter_map(|input| check_input(container, input, observed)))
}

/// Finds a claim that holds no data, because no container mounts it.
pub(super) fn unmounted_claim(pod: &Pod) -> Option<Finding> {
    let containers = Container::all(pod);
    let mut mounted: BTreeSet<&str> = BTreeSet::new();
    for container in &containers {
        mounted.extend(container.spec.volume_mounts.items().iter().map(|mount| mount.name.as_str()));
        mounted.extend(container.spec.volume_devices.items().iter().map(|device| device.name.as_str()));
    }

    let mut unmounted =
        pod.spec().volumes.items().iter().filter(|volume| !mounted.contains(volume.name.as_str()));
    let claim = &unmounted.find_map(|volume| volume.persistent_volume_claim.as_ref())?.claim_name;

    let finding = Finding::info(format!("no container mounts claim {claim:?}, so nothing is stored in it"));
    Some(finding.remedy("Add the volume to volumeMounts.").about(Link::new(CLAIM, pod.namespace(), claim)))
}

fn inputs<'a>(container: &'a Container<'_>) -> Vec<Input<'a>> {
    let mut inputs = Vec::new();
    for reference in references::of_environment(&container.spec) {
        inputs.push(Input { reference, channel: Channel::Environment });
    }

    let volumes = container.pod.spec().volumes.items();
    for mount in container.spec.volume_mounts.items() {
        let Some(volume) = volumes.iter().find(|volume| volume.name == mount.name) else { continue };
        let mut sources = references::of_volume(volume);
        sources.retain(|source| source.kind != CLAIM && source.name != ROOT_CA);

        let sub_path = mount.sub_path.as_deref().unwrap_or_default();
        let has_one_source = sources.len() == 1;
        for source in sources {
            if !sub_path.is_empty() {
                // With several sources, it is not known which of them should have the path.
                let reference = if has_one_source { source.narrowed_to(sub_path) } else { source };
                inputs.push(Input { reference, channel: Channel::SubPath });
            } else if source.kind == CONFIG_MAP {
                // Secrets are left out: operators issue their own certificates after they start, and watch the files.
                inputs.push(Input { reference: source, channel: Channel::Volume });
            }
        }
    }
    inputs
}

fn check_input(container: &Container<'_>, input: &Input<'_>, observed: &Observed) -> Option<Finding> {
    let reference = &input.reference;
    let namespace = container.pod.namespace();
    let object = match observed.get_object(reference.kind, namespace, reference.name) {
        Lookup::Found(object) => Some(object),
        Lookup::Missing => None,
        Lookup::Unknown => return Some(Finding::unreadable(&reference.title())),
    };

    if let Some(broken) = reference.check(namespace, observed) {
        // The kubelet creates an empty directory for a subPath that the volume lacks.
        let effect = if input.channel == Channel::SubPath && object.is_some() {
            "a subPath mounts an empty directory"
        } else {
            "the pod cannot start again"
        };
        let remedy = "Create what is missing or correct its name, and then restart the pod.";
        return Some(broken.causing(effect).with_severity(Severity::Warning).remedy(remedy));
    }

    let Some(object) = object else { return missing_optional(input) };
    if let Some(started) = container.running_since()
        && let Some(finding) = changed_since(started, object, input)
    {
        return Some(finding);
    }

    match object {
        Object::Secret(secret) if input.channel == Channel::Environment => {
            trailing_newline(secret, reference)
        }
        _ => None,
    }
}

/// Reports a missing optional object, if it is a ConfigMap that would have set variables.
fn missing_optional(input: &Input<'_>) -> Option<Finding> {
    let reference = &input.reference;
    if input.channel != Channel::Environment || reference.kind != CONFIG_MAP {
        return None;
    }

    let text =
        format!("optional {} does not exist, so {} gets nothing from it", reference.title(), reference.user);
    Some(Finding::info(text).remedy("If it is needed, create it or correct the name, and restart the pod."))
}

/// Finds a change of the object after the container started.
fn changed_since(started: Timestamp, object: &Object, input: &Input<'_>) -> Option<Finding> {
    let reference = &input.reference;
    let later_writes: Vec<&ManagedFieldsEntry> = object
        .metadata()
        .managed_fields
        .items()
        .iter()
        .filter(|entry| is_before(Some(started), timestamp(entry.time.as_ref())))
        .filter(|entry| managed_keys(entry).iter().any(|key| reference.uses(key)))
        .collect();

    let last_write = later_writes.iter().filter_map(|entry| timestamp(entry.time.as_ref())).max();
    let changed = last_write.or(object.created())?;
    if !is_before(Some(started), Some(changed)) {
        return None;
    }

    // The API server records only when each field manager last wrote, and not which of its fields changed. So a write
    // is known to have changed a used key only if its manager has no other fields.
    let was_recreated = is_before(Some(started), object.created());
    let is_certain =
        !was_recreated && later_writes.iter().any(|entry| manages_only_used_keys(entry, reference));
    let severity =
        if is_certain && input.channel != Channel::Volume { Severity::Warning } else { Severity::Info };

    let (effect, remedy) = match input.channel {
        Channel::Environment => ("variables are set only at the start", "Restart the pod."),
        Channel::SubPath => {
            ("a subPath mount is never updated", "Restart the pod, or mount the volume without subPath.")
        }
        Channel::Volume => ("the program may not have reloaded its files", "Unless it has, restart the pod."),
    };
    let text = format!(
        "{}, which {} reads, was changed at {changed}, after the container started, and {effect}",
        reference.title(),
        reference.user
    );
    Some(Finding::new(severity, text).remedy(remedy).about(object.link()))
}

fn manages_only_used_keys(entry: &ManagedFieldsEntry, reference: &Reference<'_>) -> bool {
    // Metadata counts too. Helm, for example, changes a label on every upgrade.
    !manages_metadata(entry) && managed_keys(entry).iter().all(|key| reference.uses(key))
}

/// Returns the keys of the ConfigMap or Secret that a field manager owns.
fn managed_keys(entry: &ManagedFieldsEntry) -> Vec<&str> {
    let Some(fields) = &entry.fields_v1 else { return Vec::new() };

    ["f:data", "f:binaryData", "f:stringData"]
        .into_iter()
        .flat_map(|field| members(&fields.0[field]))
        .filter_map(|member| member.strip_prefix("f:"))
        .collect()
}

/// Whether a field manager owns a label, an owner reference, or an annotation other than kubectl's copy of the object.
fn manages_metadata(entry: &ManagedFieldsEntry) -> bool {
    let Some(fields) = &entry.fields_v1 else { return false };
    let metadata = &fields.0["f:metadata"];

    ["f:labels", "f:annotations", "f:ownerReferences"]
        .into_iter()
        .flat_map(|field| members(&metadata[field]))
        .any(|member| member != LAST_APPLIED)
}

/// Returns the members of a `FieldsV1` set, without the `.` that stands for the parent itself.
fn members(set: &Value) -> Vec<&str> {
    let Some(set) = set.as_object() else { return Vec::new() };
    set.keys().map(String::as_str).filter(|member| *member != ".").collect()
}

fn trailing_newline(secret: &RedactedSecret, reference: &Reference<'_>) -> Option<Finding> {
    let key = secret.keys_with_newline.iter().find(|key| reference.uses(key))?;

    let text = format!(
        "key {key:?} of Secret {:?}, which {} reads, ends in a newline",
        secret.name(),
        reference.user
    );
    let remedy = "Unless that is intended, encode it with echo -n.";
    Some(Finding::info(text).remedy(remedy).about(secret.link()))
}
