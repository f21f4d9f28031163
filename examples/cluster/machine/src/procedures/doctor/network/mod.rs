//! Checks the firewall, the ports and the cluster's CIDRs.

mod open_ports;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};

use kube_cluster_programs::host;
use kube_node::internal::network::firewall::{Firewall, FirewallState};
use kube_node::internal::network::host::HostNetwork;

use super::{DoctorOptions, PreflightCheckContext};
use crate::components::{dns, host_setup};
use crate::config::BuiltinComponent;
use crate::host::local_node::LocalNode;
use crate::host::preflight::PreflightCheckResult;
use crate::host::{addresses, rootless};
use crate::resolve::ranges;
use crate::resolve::specs::{FirewallSpec, NodeKind};
use sources::Sources;

pub(super) async fn firewall(
    target: &PreflightCheckContext,
    options: &DoctorOptions,
) -> Vec<PreflightCheckResult> {
    let PreflightCheckContext { machine, is_running: runs, .. } = target;
    if !host::is_root() {
        return vec![PreflightCheckResult::warning("only root can read it", "run as root")];
    }

    let kind = if target.is_worker { NodeKind::Worker } else { NodeKind::ControlPlane };
    let spec = FirewallSpec::new(machine, &LocalNode::detect(machine), kind);
    let found = match Firewall::with_config(host_setup::firewall::config(&spec)).inspect().await {
        Ok(found) => found,
        Err(error) => {
            return vec![PreflightCheckResult::failure(error.to_string(), "load the module nf_tables")];
        }
    };

    let findings = found.iter().map(|finding| match finding {
        FirewallState::Blocked { firewall, can_open: true, .. }
            if spec.network.manages_firewall() && !runs =>
        {
            PreflightCheckResult::ok(format!("{firewall} gets rules for the cluster's traffic at the start"))
        }
        FirewallState::Blocked { firewall, remedy, .. } => {
            PreflightCheckResult::failure(format!("{firewall} may drop the traffic of pods"), remedy)
        }
        open => PreflightCheckResult::ok(open.to_string()),
    });

    let hints = open_ports_hints(&found, target, options);
    PreflightCheckResult::problems_or_ok(findings.chain(hints), "none that drops by default")
}

/// Suggests the commands that open the cluster's ports. Opening them is left to the administrator.
fn open_ports_hints(
    found: &[FirewallState],
    target: &PreflightCheckContext,
    options: &DoctorOptions,
) -> Vec<PreflightCheckResult> {
    let firewalls = BTreeSet::from_iter(found.iter().filter_map(|finding| match finding {
        FirewallState::Open { firewall, .. } | FirewallState::Blocked { firewall, .. } => Some(firewall),
        _ => None,
    }));
    let sources = Sources::new(options, &target.machine.node_ips(), &HostNetwork::read().unwrap_or_default());

    let commands = firewalls.iter().filter_map(|firewall| open_ports::commands(firewall, target, &sources));
    let mut hints = Vec::from_iter(
        commands.map(|commands| PreflightCheckResult::ok(format!("for other machines: {commands}"))),
    );

    if !hints.is_empty() {
        hints.extend(source_warnings(target, &sources));
    }

    let has_firewalld = firewalls.iter().any(|firewall| *firewall == "firewalld");
    if has_firewalld && !open_ports::has_tunnel(&target.machine) && !sources.assumed.is_empty() {
        hints.push(PreflightCheckResult::warning(
            "these commands admit no other node to this one's pods",
            "if there are any, name them with --allow-nodes",
        ));
    }
    hints
}

/// Warns if the commands admit too few machines, or too many.
fn source_warnings(target: &PreflightCheckContext, sources: &Sources) -> Vec<PreflightCheckResult> {
    let too_few = sources.uncovered.iter().map(|ip| {
        PreflightCheckResult::warning(
            format!("these commands admit no worker to {ip}"),
            "if there are any, name their addresses or private networks with --allow-nodes",
        )
    });
    let too_many = sources.assumed.iter().filter(|_| open_ports::serves_gateways(target)).map(|subnet| {
        PreflightCheckResult::warning(
            format!("these commands let all of {subnet} reach Gateways, past loadBalancerSourceRanges"),
            "if it has hosts other than nodes, name the nodes with --allow-nodes",
        )
    });
    too_few.chain(too_many).collect()
}

pub(super) fn ports(
    PreflightCheckContext { machine, is_running: runs, is_worker, .. }: &PreflightCheckContext,
) -> Vec<PreflightCheckResult> {
    if *runs {
        return vec![PreflightCheckResult::ok("the cluster is running")];
    }

    let shares_network = !rootless::is_requested(machine);
    let if_enabled = |component, port| if machine.settings().has(component) { port } else { 0 };
    let dns_port = if dns::has_standby() { 0 } else { if_enabled(BuiltinComponent::Dns, dns::PORT) };
    let http_port = if_enabled(BuiltinComponent::Ingress, machine.settings().ingress_http_port);
    let https_port = if_enabled(BuiltinComponent::Ingress, machine.settings().ingress_https_port);

    // Each entry: the port, the component that uses it, its flag, and whether startup fails without it.
    let ports = [
        (machine.kubelet_port(), "the kubelet", Some("kubelet-port"), shares_network),
        (dns_port, "cluster DNS", None, shares_network),
        (machine.control_plane.secure_port(), "the API server", Some("secure-port"), true),
        (http_port, "Ingresses", Some("ingress-http-port"), false),
        (https_port, "Ingresses", Some("ingress-https-port"), false),
        (2379, "etcdctl", None, false),
    ];
    let ports = ports.iter().take(if *is_worker { 2 } else { ports.len() }).filter(|(port, ..)| *port != 0);

    let is_in_use = |port| {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    let taken = ports.clone().filter(|(port, ..)| is_in_use(*port)).map(|(port, user, flag, is_required)| {
        let other = flag.map(|flag| format!(", or name another with --{flag}")).unwrap_or_default();
        let message = format!("{port}, for {user}, is in use");
        let remedy = format!("stop what `ss -ltnp sport = {port}` shows{other}");
        if *is_required {
            PreflightCheckResult::failure(message, remedy)
        } else {
            PreflightCheckResult::warning(message, remedy)
        }
    });

    let numbers: Vec<_> = ports.map(|(port, ..)| port.to_string()).collect();
    PreflightCheckResult::problems_or_ok(taken, format!("{} are free", numbers.join(", ")))
}

pub(super) fn address_ranges(
    PreflightCheckContext { machine, is_new, .. }: &PreflightCheckContext,
) -> Vec<PreflightCheckResult> {
    let checked = || {
        let chosen = if *is_new { ranges::choose_initial(machine, drop)? } else { machine.cidrs().primary() };
        let remedy = "move the machine to another network, or narrow the range with its flag";
        let conflicts = ranges::conflicts(
            chosen,
            &addresses::host_networks(&machine.cidrs(), machine.settings().pod_network)?,
        )
        .into_iter();

        let [services, pods, balancers] = chosen;
        let ok_message = format!("Services {services}, pods {pods}, load balancers {balancers}");
        Ok(PreflightCheckResult::problems_or_ok(
            conflicts.map(|conflict| PreflightCheckResult::warning(conflict, remedy)),
            ok_message,
        ))
    };

    checked().unwrap_or_else(|error: kube_cluster_compose::Failure| {
        let error = error.to_string();
        let (message, remedy) = error.rsplit_once(": ").unwrap_or((&error, ""));
        vec![PreflightCheckResult::failure(message, remedy)]
    })
}
