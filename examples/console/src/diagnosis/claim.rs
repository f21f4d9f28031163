//! Diagnoses a PersistentVolumeClaim.

use kube_api_values::quantity::parse_nanos;
use serde_json::Value;

use super::kind::{NODE, POD, STORAGE_CLASS, VOLUME};
use super::object::{condition, explanation, has_finished, is_true, name, namespace};
use super::{Finding, Link, Lookup, Observed, node, references, static_volume};
use crate::target::text;

const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const RESIZE_FAILURES: [&str; 3] = ["ControllerResizeError", "NodeResizeError", "ModifyVolumeError"];

pub(super) fn diagnose(claim: &Value, observed: &Observed) -> Finding {
    let volume = text(&claim["spec"]["volumeName"]);
    match text(&claim["status"]["phase"]) {
        "Bound" => fills_disk(claim, observed).unwrap_or_else(|| bound(claim, volume)),
        "Lost" => Finding::error(format!("the claim has lost its PersistentVolume {volume:?}"))
            .remedy("Restore the volume, or delete the claim and create it again."),
        _ if !volume.is_empty() => pre_bound(claim, volume, observed),
        _ => pending(claim, observed),
    }
}

/// Returns the pods that use the claim, or `None` if pods cannot be listed.
pub(super) fn users<'a>(claim: &Value, observed: &'a Observed) -> Option<Vec<&'a Value>> {
    let uses = |pod: &&Value| !has_finished(pod) && references::claim_names(pod).any(|it| it == name(claim));
    Some(observed.list(POD, namespace(claim))?.iter().filter(uses).collect())
}

/// Returns a finding if the claim's node names it as a cause of its full disk.
fn fills_disk(claim: &Value, observed: &Observed) -> Option<Finding> {
    let node = observed.get(NODE, "", text(&claim["metadata"]["annotations"][SELECTED_NODE])).found()?;
    let mention = format!("PVC {}/{} ", namespace(claim), name(claim));
    if !explanation(condition(node, "DiskPressure")).contains(&mention) {
        return None;
    }
    Some(node::volume_shortage(node)?.about(Link::to(node)))
}

fn bound(claim: &Value, volume: &str) -> Finding {
    if let Some(failure) = RESIZE_FAILURES.into_iter().find(|it| is_true(claim, it)) {
        return Finding::warning("the volume cannot be changed as requested")
            .detail(explanation(condition(claim, failure)));
    }

    let request = text(&claim["spec"]["resources"]["requests"]["storage"]);
    let capacity = text(&claim["status"]["capacity"]["storage"]);
    match is_true(claim, "FileSystemResizePending") {
        true => Finding::info("the file system grows when a pod next mounts the claim"),
        false if parse_nanos(capacity).is_some_and(|it| Some(it) < parse_nanos(request)) => {
            Finding::warning(format!("the claim asks for {request}, but its volume has {capacity}"))
                .remedy("If this lasts, check that the volume's driver can expand it.")
        }
        false => Finding::ok(format!("the claim is bound to PersistentVolume {volume:?}")),
    }
}

fn pre_bound(claim: &Value, volume_name: &str, observed: &Observed) -> Finding {
    let title = format!("PersistentVolume {volume_name:?}");
    match observed.get(VOLUME, "", volume_name) {
        Lookup::Missing => return Finding::error(format!("{title}, which the claim names, does not exist")),
        Lookup::Found(volume) => {
            let owner = &volume["spec"]["claimRef"];
            let meta = &claim["metadata"];
            if ["namespace", "name", "uid"]
                .into_iter()
                .any(|key| owner[key].is_string() && owner[key] != meta[key])
            {
                let owner = format!("{}/{}", text(&owner["namespace"]), text(&owner["name"]));
                return Finding::error(format!("{title} is reserved for another claim, {owner}"))
                    .remedy("If that claim is gone and its data may be reused, remove the volume's claimRef.")
                    .about(Link::to(volume));
            }
        }
        Lookup::Unknown => {}
    }
    match observed.last_event(claim, &["VolumeMismatch", "FailedBinding"]) {
        Some(event) => Finding::error(format!("{title} cannot be bound")).detail(explanation(event)),
        None => Finding::warning(format!("{title} is not bound yet")),
    }
}

fn pending(claim: &Value, observed: &Observed) -> Finding {
    let class_name = text(&claim["spec"]["storageClassName"]);
    if !has_provisioner(class_name, observed)
        && let Some(mismatch) = static_volume::check(claim, observed)
    {
        return mismatch;
    }

    if class_name.is_empty() {
        return Finding::error("the claim has no StorageClass, and no PersistentVolume matches it")
            .remedy("Name a class, make one the default, or create a matching volume.");
    }
    let class = match observed.get(STORAGE_CLASS, "", class_name) {
        Lookup::Missing => {
            return Finding::error(format!("StorageClass {class_name:?} does not exist"))
                .remedy("Create the class, or create the claim again with a class that exists.");
        }
        class => class.found().unwrap_or(&Value::Null),
    };
    if let Some(event) = observed.last_event(claim, &["ProvisioningFailed"]) {
        return Finding::error("the volume cannot be provisioned").detail(explanation(event));
    }
    let is_delayed = class["volumeBindingMode"] == "WaitForFirstConsumer"
        || observed.last_event(claim, &["WaitForFirstConsumer", "WaitForPodScheduled"]).is_some();
    let has_node = claim["metadata"]["annotations"][SELECTED_NODE].is_string();
    match text(&class["provisioner"]) {
        _ if is_delayed && !has_node => awaiting_pod(claim, observed),
        NO_PROVISIONER => Finding::error(format!(
            "no PersistentVolume of class {class_name:?} matches the claim"
        ))
        .remedy(
            "This class has no provisioner: create a volume with enough capacity and the same access modes.",
        ),
        _ => {
            Finding::warning(format!("the provisioner of class {class_name:?} has not created a volume yet"))
                .detail(text(&class["provisioner"]))
                .remedy("If this lasts, check that the provisioner is installed and runs.")
        }
    }
}

fn has_provisioner(class_name: &str, observed: &Observed) -> bool {
    !class_name.is_empty()
        && match observed.get(STORAGE_CLASS, "", class_name) {
            Lookup::Found(class) => class["provisioner"] != NO_PROVISIONER,
            Lookup::Missing => false,
            Lookup::Unknown => true,
        }
}

fn awaiting_pod(claim: &Value, observed: &Observed) -> Finding {
    match users(claim, observed).unwrap_or_default().first() {
        Some(pod) => Finding::warning(format!("the claim is bound once pod {:?} is scheduled", name(pod)))
            .detail(explanation(condition(pod, "PodScheduled")))
            .about(Link::to(pod)),
        None => Finding::info("the claim is bound once a pod uses it"),
    }
}
