//! Adds the cluster's machines to a status report.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects};
use serde::Serialize;

use super::clocks::{self, ClockOffset};
use super::kubelets::{self, KubeletProbe, KubeletState};
use super::services::ServedObjects;
use super::{StatusReport, volumes};
use crate::components::health::{Condition, MachineHealth, Reason, checks, observe, printable};
use crate::config::MachineConfig;
use crate::procedures::rollout::RolloutStatus;

const LIST_TIMEOUT: Duration = Duration::from_secs(20);

/// The status of one machine of the cluster.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MachineStatus {
    /// The node name.
    pub name: String,
    /// Whether the Node is ready.
    pub ready: bool,
    /// Whether the Node has the control plane label.
    pub control_plane: bool,
    /// Whether the Node has the fake runtime, which only simulates containers.
    pub simulated: bool,
    /// Whether the API server reaches the kubelet.
    pub(crate) kubelet: KubeletState,
    /// How far the clock is ahead of the median of all machines, if the machine has reported its time.
    pub clock_skew_seconds: Option<i64>,
    /// The version that the kubelet reports.
    pub kubelet_version: Option<String>,
    /// The build of its program, if known.
    pub build: Option<String>,
}

impl StatusReport {
    pub(super) async fn add_cluster(&mut self, dir: &Path, client: &Client) -> Result<(), Failure> {
        let mut nodes = observe::within(LIST_TIMEOUT, self.list_nodes(dir, client)).await?;
        nodes.sort_by_key(|node| !is_control_plane(node));
        self.rollout = RolloutStatus::read(client).await;

        let probes = if observe::is_control_plane(dir) {
            kubelets::probe_all(client, &nodes).await
        } else {
            // A worker may not call kubelets, and lists only its own Node.
            vec![KubeletProbe::default()]
        };

        let median_clock = ClockOffset::median(probes.iter().filter_map(|probe| probe.clock));
        let mut reachable = Vec::new();
        for (node, probe) in nodes.iter().zip(probes) {
            if probe.state == KubeletState::Reachable && !kubelets::is_simulated(node) {
                reachable.push(node);
            }
            self.add_machine(node, probe, median_clock);
        }

        if observe::is_control_plane(dir) {
            let objects = observe::within(LIST_TIMEOUT, ServedObjects::read(client)).await?;
            let faults = objects.faults(&MachineConfig::stored(dir)?.settings(), &nodes, &self.conditions);
            self.add(&self.node.clone(), faults);

            for (node, causes) in volumes::missing(client, &objects.volumes, &reachable).await {
                self.add(&node, vec![Reason::VolumeMissing.because(causes.join("; "))]);
            }
        }
        Ok(())
    }

    async fn list_nodes(&mut self, dir: &Path, client: &Client) -> Result<Vec<DynamicObject>, Failure> {
        self.api_server_version = Some(client.apiserver_version().await?.git_version);

        let api = objects::all::<Node>(client);
        if observe::is_control_plane(dir) {
            return Ok(api.list(&Default::default()).await?.items);
        }
        Ok(api.get_opt(&self.node).await?.into_iter().collect())
    }

    fn add_machine(&mut self, node: &DynamicObject, probe: KubeletProbe, median_clock: Option<ClockOffset>) {
        let status = &node.data["status"];
        let clock_skew_seconds = match (probe.clock, median_clock) {
            (Some(own), Some(median)) => Some(own.seconds_ahead_of(median)),
            _ => None,
        };
        let mut machine = MachineStatus {
            name: node.name_any(),
            ready: kubelets::is_ready(node),
            control_plane: is_control_plane(node),
            simulated: kubelets::is_simulated(node),
            kubelet: probe.state,
            clock_skew_seconds,
            kubelet_version: status["nodeInfo"]["kubeletVersion"].as_str().map(printable),
            build: None,
        };

        let mut conditions = checks::node(status);
        // A node that is NotReady has a condition already, and its kubelet is not expected to answer.
        if machine.ready
            && let Some(error) = probe.error
        {
            let cause = format!("the API server cannot reach the kubelet: {error}");
            conditions.push(Reason::KubeletUnreachable.because(cause));
        }
        if let Some(cause) = clock_skew_seconds.and_then(clocks::describe_skew) {
            conditions.push(Reason::ClockSkew.because(cause));
        }

        // This machine's own health is in the report already.
        if machine.name == self.node {
            machine.build = Some(self.process.build.clone());
        } else if let Some(health) = probe.health.or_else(|| MachineHealth::of_node(&node.metadata)) {
            machine.build = Some(health.build);
            let reported = health.conditions.into_iter();
            conditions.extend(reported.filter(|condition| !is_observed_directly(condition)));
        }

        self.add(&machine.name, conditions);
        self.machines.push(machine);
    }
}

fn is_control_plane(node: &DynamicObject) -> bool {
    node.labels().contains_key(CONTROL_PLANE_LABEL)
}

/// Whether the report has newer facts than another machine's copy of this condition.
fn is_observed_directly(condition: &Condition) -> bool {
    let cluster_wide = [Reason::LeaderMissing, Reason::MemberWithoutNode, Reason::NodeWithoutMember];
    matches!(condition.part.as_str(), "node" | "network")
        || cluster_wide.iter().any(|reason| condition.is(*reason))
}
