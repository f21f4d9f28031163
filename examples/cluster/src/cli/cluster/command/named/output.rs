//! Formats the state of named clusters.

use std::fmt::Display;

use kube_cluster_machine::named::{ClusterStatus, Endpoint, Protocol};
use kube_cluster_programs::stdio;
use kube_cluster_programs::table::format_table;

/// Returns a table with one row for each cluster. The clusters that did not report their status come last.
pub(super) fn overview(clusters: &[ClusterStatus], unresponsive: &[&str]) -> String {
    let mut rows = Vec::new();
    for cluster in clusters {
        let running_nodes = cluster.nodes.iter().filter(|node| node.pid.is_some()).count();
        let api_server = cluster.endpoints.iter().find(|endpoint| endpoint.is_api_server());
        rows.push([
            cluster.name.clone(),
            state(cluster.pid),
            format!("{running_nodes}/{}", cluster.nodes.len()),
            api_server.map_or_default(address),
        ]);
    }

    for &name in unresponsive {
        rows.push([name.to_owned(), "not responding".to_owned(), String::new(), String::new()]);
    }
    format_table(["NAME", "STATE", "NODES", "API SERVER"], rows)
}

/// Describes one cluster: its nodes, its addresses on the host, and its limitations.
pub(super) fn details(cluster: &ClusterStatus) -> String {
    let nodes = cluster.nodes.iter().map(|node| [node.name.clone(), node.role.to_string(), state(node.pid)]);
    let mut sections = vec![format_table(["NODE", "ROLE", "STATE"], nodes)];

    if let Some(table) = endpoints(cluster) {
        sections.push(table);
    }
    for limitation in &cluster.limitations {
        sections.push(format!("note: {limitation}"));
    }
    sections.join("\n\n")
}

/// Returns the table of a cluster's addresses on the host, if it has any.
pub(super) fn endpoints(cluster: &ClusterStatus) -> Option<String> {
    if cluster.endpoints.is_empty() {
        return None;
    }

    let rows = cluster.endpoints.iter().map(|endpoint| [address(endpoint), endpoint.name.clone()]);
    Some(format_table(["HOST ADDRESS", "DESTINATION"], rows))
}

/// Prints a warning to standard error.
pub(super) fn warn(warning: &impl Display) {
    notify(&format!("warning: {warning}"));
}

/// Prints a notice to standard error, which keeps it apart from a command's results.
pub(super) fn notify(text: &str) {
    stdio::eprint_line(text);
}

fn state(pid: Option<u32>) -> String {
    let state = if pid.is_some() { "running" } else { "stopped" };
    state.to_owned()
}

fn address(endpoint: &Endpoint) -> String {
    let suffix = if endpoint.protocol == Protocol::Udp { "/udp" } else { "" };
    format!("{}{suffix}", endpoint.address)
}
