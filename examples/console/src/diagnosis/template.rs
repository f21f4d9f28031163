//! Compares a pod template with the pods or Jobs that were made from it.

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use kube_api_values::json::{items, text};
use serde_json::Value;

use super::finding::worst;
use super::kind::{DAEMON_SET, DEPLOYMENT, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET};
use super::object::{Conditions, Metadata, PodExt, Workload};
use super::{Finding, Observed, Severity, pod};

/// The fields that controllers copy to a pod unchanged. Admission may add to them.
const COPIED_FIELDS: [&str; 7] = [
    "initContainers",
    "containers",
    "volumes",
    "nodeSelector",
    "serviceAccountName",
    "securityContext",
    "imagePullSecrets",
];
const MAX_NAMED_FIELDS: usize = 3;
const MAX_COMPARED_PODS: usize = 64;

/// Finds a pod that does not run its workload's template, although no rollout is in progress.
pub(super) fn check(workload: &Workload, observed: &Observed) -> Option<Finding> {
    let findings = observed
        .pods_of(workload)?
        .into_iter()
        .filter(|pod| pod.is_active() && controls(workload, pod))
        .take(MAX_COMPARED_PODS)
        .filter_map(|pod| check_pod(workload, pod));
    worst(findings)
}

/// Finds a broken pod that its controller does not replace, even after the template was corrected.
pub(super) fn stuck_pod(workload: &Workload, observed: &Observed) -> Option<Finding> {
    // A StatefulSet's rolling update waits for each pod to be ready, so it gets stuck too.
    if workload.kind != STATEFUL_SET && update_policy(workload).is_none() {
        return None;
    }

    let pod = observed.pods_of(workload)?.into_iter().find(|pod| {
        pod.is_active()
            && !pod.is_true("Ready")
            && is_in_updated_partition(workload, pod)
            && is_outdated(workload, pod, &Differences::of_pod(workload, pod))
    })?;

    // A new template does not help against a failed node.
    let cause = pod::diagnose(pod, observed).about(pod.link());
    if cause.severity != Severity::Error || pod::node_failure(pod, observed).is_some() {
        return None;
    }

    let suffix = Differences::of_pod(workload, pod).suffix();
    let text = format!("pod {:?} is stuck on an old template{suffix}, in which {}", pod.name(), cause.text);
    let remedy = "If the current template corrects this, delete the pod: its controller does not replace it.";
    Some(Finding { text, ..cause }.remedy(remedy))
}

fn check_pod(workload: &Workload, pod: &Pod) -> Option<Finding> {
    let differences = Differences::of_pod(workload, pod);
    let name = pod.name();
    let suffix = differences.suffix();

    let finding = if let Some(policy) = update_policy(workload)
        && is_outdated(workload, pod, &differences)
    {
        let text = format!("pod {name:?} runs an old template{suffix}, since {}", policy.cause);
        Finding::new(policy.severity, text).remedy(policy.remedy)
    } else if !differences.is_empty() {
        Finding::info(format!("pod {name:?} differs from the template{suffix}"))
            .remedy("An admission webhook or an edit of the pod may have changed it.")
    } else {
        return None;
    };
    Some(finding.about(pod.link()))
}

/// The reason why a controller leaves old pods running.
struct UpdatePolicy {
    severity: Severity,
    cause: String,
    remedy: &'static str,
}

impl UpdatePolicy {
    fn manual(cause: String) -> Self {
        let remedy = "Delete the pod, so that it is created from the current template.";
        Self { severity: Severity::Warning, cause, remedy }
    }
}

/// Returns `None` if the controller replaces all old pods by itself.
fn update_policy(workload: &Workload) -> Option<UpdatePolicy> {
    if matches!(workload.kind, REPLICA_SET | REPLICATION_CONTROLLER) {
        Some(UpdatePolicy::manual(format!("a {} does not update its pods", workload.kind.name)))
    } else if workload.updates_on_delete {
        Some(UpdatePolicy::manual("the update strategy is OnDelete".into()))
    } else if workload.partition > 0 {
        Some(UpdatePolicy {
            severity: Severity::Info,
            cause: format!("the rolling update stops at partition {}", workload.partition),
            remedy: "Lower the partition to update the other pods.",
        })
    } else {
        None
    }
}

/// Whether the pod was made from an earlier template.
fn is_outdated(workload: &Workload, pod: &Pod, differences: &Differences) -> bool {
    // The controller's own record is preferred, because admission can make a current pod differ too.
    match workload.kind {
        STATEFUL_SET => workload
            .update_revision
            .as_deref()
            .is_some_and(|revision| pod.label("controller-revision-hash") != Some(revision)),
        DAEMON_SET => {
            let has_old_pods = workload.replicas.updated < workload.replicas.existing;
            let generation = workload.annotation("deprecated.daemonset.template.generation");
            has_old_pods && (pod.label("pod-template-generation") != generation || !differences.is_empty())
        }
        _ => {
            let was_edited = workload.metadata.generation.is_some_and(|generation| generation > 1);
            was_edited && !differences.is_empty()
        }
    }
}

/// Whether the pod belongs to the workload. A selector can also match the pods of another one.
fn controls(workload: &Workload, pod: &Pod) -> bool {
    // A Deployment names each ReplicaSet after itself and the template's hash.
    let owner = if workload.kind == DEPLOYMENT {
        format!("{}-{}", workload.name(), pod.label("pod-template-hash").unwrap_or_default())
    } else {
        workload.name().to_owned()
    };
    pod.owner_references().iter().any(|reference| reference.name == owner)
}

/// Whether the pod is meant to get the new template. Those below a StatefulSet's partition keep the old one.
fn is_in_updated_partition(workload: &Workload, pod: &Pod) -> bool {
    workload.partition == 0 || ordinal(pod).is_some_and(|ordinal| ordinal >= workload.partition)
}

/// Returns the number at the end of the name of a StatefulSet's pod.
fn ordinal(pod: &Pod) -> Option<usize> {
    pod.name().rsplit('-').next()?.parse().ok()
}

/// The paths of the fields in which a pod spec differs from its template. Values may be secret, so only images are
/// quoted.
///
/// The specs are compared as JSON, so that every nested field is covered, under the name that the user knows.
pub(super) struct Differences {
    paths: Vec<String>,
}

impl Differences {
    /// Compares two templates, in which a removed field counts too.
    pub(super) fn of_templates(wanted: &PodTemplateSpec, actual: &PodTemplateSpec) -> Self {
        let wanted = to_json(wanted.spec.as_ref());
        let actual = to_json(actual.spec.as_ref());

        let changed = unmet("", &wanted, &actual);
        let paths = if changed.is_empty() { unmet("", &actual, &wanted) } else { changed };
        Self { paths }
    }

    fn of_pod(workload: &Workload, pod: &Pod) -> Self {
        let wanted = to_json(Some(&workload.pod_spec));
        let actual = to_json(pod.spec.as_ref());

        let mut paths = Vec::new();
        for field in COPIED_FIELDS {
            if let Some(wanted) = wanted.get(field) {
                paths.extend(unmet(field, wanted, &actual[field]));
            }
        }

        // A claim template replaces the volume of its name, and AlwaysPullImages replaces the policy.
        for claim in &workload.claim_templates {
            let volume = format!("volumes[{claim}]");
            paths.retain(|path| !path.starts_with(&volume));
        }
        paths.retain(|path| !path.ends_with(".imagePullPolicy"));
        Self { paths }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns the first paths in parentheses after a space, or an empty string.
    pub(super) fn suffix(&self) -> String {
        match self.paths.len() {
            0 => String::new(),
            1..=MAX_NAMED_FIELDS => format!(" ({})", self.paths.join("; ")),
            _ => format!(" ({}; and more)", self.paths[..MAX_NAMED_FIELDS].join("; ")),
        }
    }
}

fn to_json(spec: Option<&PodSpec>) -> Value {
    // A spec that was decoded from JSON can always be encoded again.
    serde_json::to_value(spec).unwrap_or_default()
}

/// Returns the paths at which `actual` lacks a value that `wanted` has.
fn unmet(path: &str, wanted: &Value, actual: &Value) -> Vec<String> {
    if wanted == actual {
        return Vec::new();
    }

    let mut paths = Vec::new();
    match wanted {
        Value::Object(fields) => {
            for (key, wanted) in fields {
                let nested = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                paths.extend(unmet(&nested, wanted, &actual[key]));
            }
        }
        // Admission adds entries such as containers and volumes, so these are matched by name and not by position.
        Value::Array(entries) if entries.iter().all(Value::is_object) => {
            for entry in entries {
                paths.extend(unmet_entry(path, entry, items(actual)));
            }
        }
        _ if path.ends_with(".image") => {
            paths.push(format!("{path} is {}, not {}", text(actual), text(wanted)))
        }
        _ => paths.push(path.to_owned()),
    }
    paths
}

/// Compares an entry of a list with the most similar entry of the same name. Names may be absent or repeated.
fn unmet_entry(list_path: &str, wanted: &Value, actual: &[Value]) -> Vec<String> {
    let path = format!("{list_path}[{}]", text(&wanted["name"]));
    let closest = actual
        .iter()
        .filter(|entry| entry["name"] == wanted["name"])
        .map(|entry| unmet(&path, wanted, entry))
        .min_by_key(Vec::len);
    closest.unwrap_or_else(|| vec![path])
}
