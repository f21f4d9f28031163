//! Matches the ports of Services and probes with those that containers declare.

use k8s_openapi::api::core::v1::{ContainerPort, Pod, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;

use super::container::is_sidecar;
use super::object::SpecAndStatus;

/// Returns the value of a `protocol` field, or its default.
pub(super) fn protocol(field: Option<&str>) -> &str {
    field.unwrap_or("TCP")
}

/// Returns the ports of the containers that run for the pod's whole life: its sidecars and app containers.
pub(super) fn declared(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let sidecars = pod.spec().init_containers.items().iter().filter(|container| is_sidecar(container));
    sidecars.chain(&pod.spec().containers).flat_map(|container| container.ports.items())
}

/// Whether `port` is the number or the name of `declared`. Protocols are not compared.
pub(super) fn refers_to(port: &IntOrString, declared: &ContainerPort) -> bool {
    match port {
        IntOrString::Int(number) => declared.container_port == *number,
        IntOrString::String(name) => declared.name.as_ref() == Some(name),
    }
}

/// Returns the number of a port that a probe refers to, or `None` for a name that the pod does not declare.
pub(super) fn resolve(port: &IntOrString, pod: &Pod) -> Option<u16> {
    let number = match port {
        IntOrString::Int(number) => *number,
        IntOrString::String(_) => declared(pod).find(|declared| refers_to(port, declared))?.container_port,
    };
    u16::try_from(number).ok()
}

/// Returns a Service port's `targetPort`, whose default is the port itself.
pub(super) fn target(port: &ServicePort) -> IntOrString {
    port.target_port.clone().unwrap_or(IntOrString::Int(port.port))
}

/// Whether a Service's port forwards to `declared`.
pub(super) fn is_target(declared: &ContainerPort, port: &ServicePort) -> bool {
    protocol(declared.protocol.as_deref()) == protocol(port.protocol.as_deref())
        && refers_to(&target(port), declared)
}

pub(super) fn declares_target(pod: &Pod, port: &ServicePort) -> bool {
    declared(pod).any(|declared| is_target(declared, port))
}

/// Returns the number to which a Service's port forwards in this pod, or `None` for a name that it does not declare.
pub(super) fn resolve_target(port: &ServicePort, pod: &Pod) -> Option<u16> {
    let number = match target(port) {
        IntOrString::Int(number) => number,
        IntOrString::String(_) => declared(pod).find(|declared| is_target(declared, port))?.container_port,
    };
    u16::try_from(number).ok()
}

/// Lists the numbers of a Service's ports, such as `80, 443`.
pub(super) fn list_numbers(ports: &[ServicePort]) -> String {
    let numbers: Vec<String> = ports.iter().map(|port| port.port.to_string()).collect();
    numbers.join(", ")
}

/// Formats a port as `80` or `"http"`.
pub(super) fn quoted(port: &IntOrString) -> String {
    match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => format!("{name:?}"),
    }
}

/// Formats a port as `80` or `http`.
pub(super) fn unquoted(port: &IntOrString) -> String {
    match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    }
}
