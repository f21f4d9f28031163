//! Recognizes the fake runtime, whose pods look healthy although nothing runs.

use k8s_openapi::api::core::v1::{Node, Pod, Service};

use super::ingress_rule::Rule;
use super::object::{Metadata, SelectsPods, SpecAndStatus};
use super::{Container, Finding, Object, Observed, Severity, autoscaler, cron_job};

/// The start of the fake runtime's version and of its container IDs.
const FAKE_PREFIX: &str = "fake://";

/// Adds to `finding` that the containers behind `object` are simulated, if they are. Such an object is never verified
/// to be healthy.
pub(super) fn annotate(finding: Finding, object: &Object, observed: &Observed) -> Finding {
    let Some(clause) = describe(object, observed) else { return finding };
    let severity = finding.severity.max(Severity::Info);
    finding.with_hint(Some(Finding::info(clause))).with_severity(severity)
}

fn describe(object: &Object, observed: &Observed) -> Option<String> {
    match object {
        Object::Node(node) if is_simulated_node(node) => {
            Some("it is simulated, so no pod really runs there".to_owned())
        }
        Object::Pod(pod) if is_simulated_pod(pod) => {
            Some("its containers are simulated, so nothing really runs".to_owned())
        }
        Object::Node(_) | Object::Pod(_) => None,
        _ => describe_pods(object, observed),
    }
}

fn describe_pods(object: &Object, observed: &Observed) -> Option<String> {
    let pods: Vec<&Pod> = pod_selectors(object, observed)
        .into_iter()
        .flat_map(|selector| observed.pods_of(selector).unwrap_or_default())
        .collect();
    if let Some(pod) = pods.iter().find(|pod| is_simulated_pod(pod)) {
        return Some(format!("pod {:?} is simulated, so nothing really runs in it", pod.name()));
    }

    // The pods of a custom resource are unknown, and those of a Job may be gone.
    if pods.is_empty() && are_all_nodes_simulated(observed) {
        return Some("all nodes are simulated, so no pod really runs".to_owned());
    }
    None
}

/// Returns the objects that select the pods which do the work of `object`, as far as they can be read.
fn pod_selectors<'a>(object: &'a Object, observed: &'a Observed) -> Vec<&'a dyn SelectsPods> {
    let mut selectors: Vec<&dyn SelectsPods> = Vec::new();

    match object {
        Object::Budget(budget) => selectors.push(&**budget),
        Object::Job(job) => selectors.push(&**job),
        Object::Service(service) => selectors.push(&**service),
        Object::Workload(workload) => selectors.push(&**workload),
        Object::Autoscaler(autoscaler) => {
            if let Some(workload) = autoscaler::target(autoscaler, observed) {
                selectors.push(workload);
            }
        }
        Object::CronJob(cron_job) => {
            for job in cron_job::jobs_of(cron_job, observed).unwrap_or_default() {
                selectors.push(job);
            }
        }
        Object::Ingress(ingress) => {
            for name in Rule::all(ingress).iter().filter_map(Rule::service_name) {
                if let Some(service) = observed.get::<Service>(ingress.namespace(), name).found() {
                    selectors.push(service);
                }
            }
        }
        Object::Route(route) => {
            for backend in route.backends() {
                let namespace = route.resolve_namespace(backend.namespace.as_deref());
                if let Some(service) = observed.get::<Service>(namespace, &backend.name).found() {
                    selectors.push(service);
                }
            }
        }
        _ => {}
    }
    selectors
}

fn are_all_nodes_simulated(observed: &Observed) -> bool {
    // In a real cluster the first node settles it, which spares a long list.
    observed.first::<Node>("").is_some_and(is_simulated_node)
        && observed.list::<Node>("").is_some_and(|nodes| nodes.into_iter().all(is_simulated_node))
}

fn is_simulated_node(node: &Node) -> bool {
    node.status()
        .node_info
        .as_ref()
        .is_some_and(|info| info.container_runtime_version.starts_with(FAKE_PREFIX))
}

fn is_simulated_pod(pod: &Pod) -> bool {
    Container::all(pod)
        .iter()
        .filter_map(|container| container.status.container_id.as_deref())
        .any(|id| id.starts_with(FAKE_PREFIX))
}
