//! Compares a Service's target port with the ports that its pods declare.

use k8s_openapi::api::core::v1::{ContainerPort, Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;

use super::object::{Metadata, ServiceExt, SpecAndStatus};
use super::{Finding, Observed, Severity, ports};

/// Finds a pod that does not declare the target port. Returns `None` if there are no declared ports to compare with.
pub(super) fn check(port: &ServicePort, pods: &[&Pod], observed: &Observed) -> Option<Finding> {
    let Some(pod) = pods.iter().copied().find(|pod| !ports::declares_target(pod, port)) else {
        let target = ports::unquoted(&ports::target(port));
        return Some(Finding::ok(format!("the pods declare target port {target}")));
    };

    let mut finding = explain_mismatch(port, pod, observed)?;
    // The Service is not broken while other pods have the port.
    if pods.iter().any(|pod| ports::declares_target(pod, port)) {
        finding.severity = finding.severity.min(Severity::Warning);
    }
    Some(finding.remedy("Set targetPort to the port on which the program listens.").about(pod.link()))
}

fn explain_mismatch(port: &ServicePort, pod: &Pod, observed: &Observed) -> Option<Finding> {
    let target = ports::target(port);
    let wanted =
        format!("target port {}/{}", ports::quoted(&target), ports::protocol(port.protocol.as_deref()));
    let pod_name = pod.name();
    let declared = ports::declared(pod).map(describe).collect::<Vec<_>>().join(", ");

    // A numeric target port works without being declared, so a mismatch is only likely to be the fault.
    let finding = match target {
        IntOrString::Int(_) if declared.is_empty() => return None,
        IntOrString::Int(_) if is_reached(pod, observed) => {
            Finding::info(format!("{wanted} may be wrong: pod {pod_name:?} declares only {declared}"))
        }
        IntOrString::Int(_) => {
            Finding::warning(format!("{wanted} is probably wrong: pod {pod_name:?} declares only {declared}"))
        }
        IntOrString::String(_) if declared.is_empty() => {
            Finding::error(format!("{wanted} is a name, but pod {pod_name:?} declares no ports"))
        }
        IntOrString::String(_) => {
            Finding::error(format!("{wanted} names no port of pod {pod_name:?}, which declares {declared}"))
        }
    };
    Some(finding)
}

/// Formats a port as `8080/TCP (http)`.
fn describe(port: &ContainerPort) -> String {
    let number = port.container_port;
    let protocol = ports::protocol(port.protocol.as_deref());
    match &port.name {
        Some(name) => format!("{number}/{protocol} ({name})"),
        None => format!("{number}/{protocol}"),
    }
}

/// Whether Services lead to the ports that the pod declares, so that another port may be an additional one.
fn is_reached(pod: &Pod, observed: &Observed) -> bool {
    let services = observed.list::<Service>(pod.namespace()).unwrap_or_default();
    services
        .into_iter()
        .filter(|service| service.selects(pod.labels()))
        .flat_map(|service| service.spec().ports.items())
        .any(|port| ports::declares_target(pod, port))
}
