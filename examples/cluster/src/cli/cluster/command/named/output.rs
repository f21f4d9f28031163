//! Formats the state of named clusters.

use kube_cluster_machine::internal::format_table;
use kube_cluster_machine::named::{ClusterStatus, Endpoint, NodeStatus, Protocol};
use kube_cluster_programs::stdio;

pub(super) fn overview(clusters: &[ClusterStatus], unresponsive: &[&str]) -> String {
    let row = |cluster: &ClusterStatus| {
        let running = cluster.nodes.iter().filter_map(|node| node.pid).count();
        let api_server =
            cluster.endpoints.iter().find(|it| it.is_api_server()).map(address).unwrap_or_default();
        [cluster.name.clone(), state(cluster.pid), format!("{running}/{}", cluster.nodes.len()), api_server]
    };
    let unresponsive = unresponsive.iter().map(|name| [*name, "not responding", "", ""].map(str::to_owned));

    format_table(["NAME", "STATE", "NODES", "API SERVER"], clusters.iter().map(row).chain(unresponsive))
}

pub(super) fn details(cluster: &ClusterStatus) -> String {
    let node = |node: &NodeStatus| [node.name.clone(), node.role.to_string(), state(node.pid)];
    let mut sections = vec![format_table(["NODE", "ROLE", "STATE"], cluster.nodes.iter().map(node))];
    sections.extend(endpoints(cluster));
    sections.extend(cluster.limitations.iter().map(|limitation| format!("note: {limitation}")));
    sections.join("\n\n")
}

pub(super) fn endpoints(cluster: &ClusterStatus) -> Option<String> {
    let rows = cluster.endpoints.iter().map(|endpoint| [address(endpoint), endpoint.name.clone()]);
    (!cluster.endpoints.is_empty()).then(|| format_table(["HOST ADDRESS", "DESTINATION"], rows))
}

pub(super) fn warn(error: &impl std::fmt::Display) {
    notify(&format!("warning: {error}"));
}

pub(super) fn notify(text: &str) {
    stdio::eprint_line(text);
}

fn state(pid: Option<u32>) -> String {
    pid.map_or("stopped", |_| "running").to_owned()
}

fn address(endpoint: &Endpoint) -> String {
    let suffix = if endpoint.protocol == Protocol::Udp { "/udp" } else { "" };
    format!("{}{suffix}", endpoint.address)
}
