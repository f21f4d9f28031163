//! Recognizes the fake runtime, whose pods look healthy although nothing runs.

use serde_json::Value;

use super::ingress::Rule;
use super::kind::{JOB, NODE, SERVICE};
use super::object::{group_kind, is_owned_by, name, namespace};
use super::{Container, Finding, Observed, Severity, autoscaler};
use crate::target::{items, text};

/// The start of the fake runtime's version and of its container IDs.
const FAKE_PREFIX: &str = "fake://";

/// Adds to `finding` that the containers behind `target` are simulated, if they are. It is then no longer verified.
pub(super) fn qualify(finding: Finding, target: &Value, observed: &Observed) -> Finding {
    let Some(clause) = describe(target, observed) else { return finding };
    let severity = finding.severity.max(Severity::Info);
    finding.with_hint(Some(Finding::info(clause))).with_severity(severity)
}

fn describe(target: &Value, observed: &Observed) -> Option<String> {
    match group_kind(target) {
        ("", "Node") if is_simulated_node(target) => {
            Some("it is simulated, so no pod really runs there".to_owned())
        }
        ("", "Pod") if is_simulated_pod(target) => {
            Some("its containers are simulated, so nothing really runs".to_owned())
        }
        ("", "Node" | "Pod") => None,
        _ => describe_pods(target, observed),
    }
}

fn describe_pods(target: &Value, observed: &Observed) -> Option<String> {
    let pods = pods_behind(target, observed);
    if let Some(pod) = pods.iter().find(|pod| is_simulated_pod(pod)) {
        return Some(format!("pod {:?} is simulated, so nothing really runs in it", name(pod)));
    }

    // The pods of a custom resource are unknown, and those of a Job may be gone.
    if pods.is_empty() && are_all_nodes_simulated(observed) {
        return Some("all nodes are simulated, so no pod really runs".to_owned());
    }
    None
}

/// Returns the pods that do the work of an object, as far as they can be read.
fn pods_behind<'o>(target: &Value, observed: &'o Observed) -> Vec<&'o Value> {
    let service = |namespace: &str, name: &Value| observed.get(SERVICE, namespace, text(name)).found();

    let selecting = match group_kind(target) {
        ("", "Service" | "ReplicationController")
        | ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("batch", "Job")
        | ("policy", "PodDisruptionBudget") => vec![target],
        ("batch", "CronJob") => {
            let jobs = observed.list(JOB, namespace(target)).unwrap_or_default();
            jobs.iter().filter(|job| is_owned_by(job, target)).collect()
        }
        ("autoscaling", "HorizontalPodAutoscaler") => Vec::from_iter(autoscaler::target(target, observed)),
        ("networking.k8s.io", "Ingress") => {
            let rules = Rule::all(target).into_iter();
            rules.filter_map(|rule| service(namespace(target), &rule.backend["service"]["name"])).collect()
        }
        ("gateway.networking.k8s.io", _) => {
            let backends =
                items(&target["spec"]["rules"]).iter().flat_map(|rule| items(&rule["backendRefs"]));
            let scope = namespace(target);
            backends
                .filter_map(|it| service(it["namespace"].as_str().unwrap_or(scope), &it["name"]))
                .collect()
        }
        _ => Vec::new(),
    };
    selecting.into_iter().flat_map(|it| observed.pods_of(it).unwrap_or_default()).collect()
}

fn are_all_nodes_simulated(observed: &Observed) -> bool {
    // In a real cluster the first node settles it, which spares a long list.
    observed.first(NODE, "").is_some_and(is_simulated_node)
        && observed.list(NODE, "").is_some_and(|nodes| nodes.iter().all(is_simulated_node))
}

fn is_simulated_node(node: &Value) -> bool {
    text(&node["status"]["nodeInfo"]["containerRuntimeVersion"]).starts_with(FAKE_PREFIX)
}

fn is_simulated_pod(pod: &Value) -> bool {
    Container::all(pod)
        .iter()
        .any(|container| text(&container.status["containerID"]).starts_with(FAKE_PREFIX))
}
