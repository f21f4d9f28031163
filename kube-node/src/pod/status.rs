//! Computes a pod's status.
//!
//! The status derives from the runtime's state and the pod worker's. Facts that neither has any more, such as the
//! exit of a container before a reboot, come from the last [`reported`] status. [`patch`] turns the result into a
//! request for the API server, and [`merge`] takes in the changes that other components make there.

mod container_state;
mod containers;
mod details;
pub(crate) mod merge;
mod messages;
pub(crate) mod patch;
pub(super) mod reported;
mod totals;

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{ContainerStatus as ApiContainerStatus, HostIP, Pod, PodIP, PodStatus},
    apimachinery::pkg::apis::meta::v1::Time,
};

use self::containers::ContainerStatuses;
use super::{
    conditions,
    phase::{PodPhase, has_terminal_phase, is_terminal_phase, phase_to_report, stopped_phase, target_phase},
    plan::{DesiredPodState, PodSyncInput},
    resources::qos_class,
    spec::host_network,
};

/// The node information that every pod status needs.
#[derive(Debug, Clone)]
pub(crate) struct PodStatusContext {
    pub(crate) node_ips: Vec<IpAddr>,
    /// The runtime's name, which is the scheme of container IDs.
    pub(crate) runtime_name: String,
}

/// Computes the pod's status. `stopped` means that all containers have been stopped permanently.
pub(crate) fn compute(
    input: &PodSyncInput<'_>,
    desired: DesiredPodState,
    stopped: bool,
    node: &PodStatusContext,
) -> PodStatus {
    let old = input.pod.status.clone().unwrap_or_default();
    let target =
        if stopped && desired != DesiredPodState::Run { stopped_phase(input) } else { target_phase(input) };
    let phase = phase_to_report(input, target);
    let is_deleted = input.pod.metadata.deletion_timestamp.is_some();
    let is_final = is_terminal_phase(phase) || (stopped && is_deleted);

    let mut containers = ContainerStatuses::compute(input, is_final, node);
    let old_conditions = old.conditions.as_deref().unwrap_or_default();
    let conditions = conditions::compute(input, phase, &containers.init, &containers.apps, old_conditions);

    // A pod rejected at admission gets no container statuses, so that clients show the rejection reason.
    if is_rejected(input, phase, &old) {
        containers = ContainerStatuses::default();
    }

    let (resources, allocated_resources) = totals::compute(input);
    let mut status = PodStatus {
        resources,
        allocated_resources,
        extended_resource_claim_status: old.extended_resource_claim_status,
        phase: Some(phase.as_str().to_owned()),
        reason: old.reason,
        message: old.message,
        conditions: Some(conditions),
        init_container_statuses: non_empty(containers.init),
        container_statuses: non_empty(containers.apps),
        ephemeral_container_statuses: non_empty(containers.ephemeral),
        host_ip: node.node_ips.first().map(IpAddr::to_string),
        host_ips: Some(node.node_ips.iter().map(|ip| HostIP { ip: ip.to_string() }).collect()),
        pod_ip: old.pod_ip,
        pod_ips: old.pod_ips,
        start_time: old.start_time.or_else(|| Some(api_time(input.state.started_at.unwrap_or(input.now)))),
        qos_class: Some(qos_class(input.pod).as_str().to_owned()),
        observed_generation: input.pod.metadata.generation,
        resource_claim_statuses: old.resource_claim_statuses,
        ..PodStatus::default()
    };

    if is_terminal_phase(phase)
        && let Some(termination) = &input.state.termination
    {
        status.reason = Some(termination.request.reason.as_str().to_owned());
        status.message = Some(termination.request.message.clone());
    }

    // A pod that has no IPs any more keeps reporting its last ones.
    let ips = pod_ips(input, node);
    if let Some(primary) = ips.first() {
        status.pod_ip = Some(primary.to_string());
        status.pod_ips = Some(ips.iter().map(|ip| PodIP { ip: ip.to_string() }).collect());
    }
    status
}

/// Returns whether the pod has failed at admission, before it had any containers.
fn is_rejected(input: &PodSyncInput<'_>, phase: PodPhase, old: &PodStatus) -> bool {
    let had_containers = !input.observed.containers().is_empty() || old.container_statuses.is_some();
    if phase != PodPhase::Failed || had_containers {
        return false;
    }

    // A pod that is deleted before it starts fails too, but that is no rejection.
    let is_deleted = input.pod.metadata.deletion_timestamp.is_some();
    !is_deleted || input.state.termination.is_some() || has_terminal_phase(old)
}

fn pod_ips<'a>(input: &PodSyncInput<'a>, node: &'a PodStatusContext) -> &'a [IpAddr] {
    if host_network(input.pod) {
        return &node.node_ips;
    }
    if conditions::awaits_volumes(input) {
        return &[];
    }

    match input.observed.sandbox() {
        Some(sandbox) if !sandbox.ips.is_empty() => &sandbox.ips,
        _ => &input.state.sandbox.ips,
    }
}

fn non_empty(statuses: Vec<ApiContainerStatus>) -> Option<Vec<ApiContainerStatus>> {
    (!statuses.is_empty()).then_some(statuses)
}

/// Converts a timestamp to an API time, truncated to whole seconds.
pub(crate) fn api_time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// Finds the container status with this ID, given with or without its runtime's scheme, in the pod's status.
pub(crate) fn reported_container_status<'a>(pod: &'a Pod, id: &str) -> Option<&'a ApiContainerStatus> {
    reported::regular_statuses(pod)
        .find(|status| status.container_id.as_deref().is_some_and(|reported| reported.ends_with(id)))
}

/// A set of the status fields that API servers before Kubernetes 1.36 drop.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NewerStatusFields {
    /// The pod's `resources` and `allocatedResources`.
    pod_resources: bool,
    /// The containers' `allocatedResourcesStatus`.
    device_health: bool,
}

impl NewerStatusFields {
    pub(crate) fn of(status: &PodStatus) -> Self {
        let mut containers = reported::regular_statuses_in(status);
        Self {
            pod_resources: status.resources.is_some() || status.allocated_resources.is_some(),
            device_health: containers.any(|container| container.allocated_resources_status.is_some()),
        }
    }

    /// Adds the fields that were `sent` and are not `stored`.
    pub(crate) fn add_missing(&mut self, sent: Self, stored: Self) {
        self.pod_resources |= sent.pod_resources && !stored.pod_resources;
        self.device_health |= sent.device_health && !stored.device_health;
    }
}

#[cfg(test)]
mod tests;
