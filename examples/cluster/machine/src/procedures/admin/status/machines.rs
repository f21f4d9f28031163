//! Adds the cluster's machines to a status report.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects};
use serde::Serialize;

use super::StatusReport;
use super::clocks::{self, ClockOffset};
use super::kubelets::{self, KubeletProbe, KubeletState};
use super::services::ServedObjects;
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

        let probes = match observe::is_control_plane(dir) {
            true => kubelets::probe_all(client, &nodes).await,
            // A worker may not call kubelets.
            false => vec![KubeletProbe::default()],
        };

        let median_clock = ClockOffset::median(probes.iter().filter_map(|probe| probe.clock));
        for (node, probe) in nodes.iter().zip(probes) {
            self.add_machine(node, probe, median_clock);
        }

        if observe::is_control_plane(dir) {
            let objects = observe::within(LIST_TIMEOUT, ServedObjects::read(client)).await?;
            let faults = objects.faults(&MachineConfig::stored(dir)?.settings(), &nodes, &self.conditions);
            self.add(&self.node.clone(), faults);
        }
        Ok(())
    }

    async fn list_nodes(&mut self, dir: &Path, client: &Client) -> Result<Vec<DynamicObject>, Failure> {
        self.api_server_version = Some(client.apiserver_version().await?.git_version);

        let api = objects::all::<Node>(client);
        Ok(match observe::is_control_plane(dir) {
            true => api.list(&Default::default()).await?.items,
            false => Vec::from_iter(api.get_opt(&self.node).await?),
        })
    }

    fn add_machine(&mut self, node: &DynamicObject, probe: KubeletProbe, median_clock: Option<ClockOffset>) {
        let status = &node.data["status"];
        let mut machine = MachineStatus {
            name: node.name_any(),
            ready: kubelets::is_ready(node),
            control_plane: is_control_plane(node),
            simulated: kubelets::is_simulated(node),
            kubelet: probe.state,
            clock_skew_seconds: probe
                .clock
                .zip(median_clock)
                .map(|(own, median)| own.seconds_ahead_of(median)),
            kubelet_version: status["nodeInfo"]["kubeletVersion"].as_str().map(printable),
            build: None,
        };

        let error = probe.error.filter(|_| machine.ready);
        let unreachable = error.map(|error| format!("the API server cannot reach the kubelet: {error}"));
        let skew = machine.clock_skew_seconds.and_then(clocks::describe_skew);

        let mut conditions = checks::node(status);
        conditions.extend(Reason::KubeletUnreachable.because_of_any(unreachable));
        conditions.extend(Reason::ClockSkew.because_of_any(skew));

        if machine.name == self.node {
            machine.build = Some(self.process.build.clone());
        } else if let Some(health) = probe.health.or_else(|| MachineHealth::of_node(&node.metadata)) {
            machine.build = Some(health.build);
            conditions.extend(health.conditions.into_iter().filter(|it| !is_observed_directly(it)));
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
    ["node", "network"].contains(&condition.part.as_str()) || cluster_wide.iter().any(|it| condition.is(*it))
}
