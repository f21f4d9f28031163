//! Checks the firewall, the ports and the cluster's CIDRs.

mod open_ports;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::host;
use kube_node::internal::network::firewall::{Firewall, FirewallState};
use kube_node::internal::network::host::HostNetwork;

use super::{DoctorOptions, PreflightCheckContext};
use crate::components::{dns, host_setup};
use crate::config::BuiltinComponent;
use crate::host::local_node::LocalNode;
use crate::host::preflight::PreflightCheckResult;
use crate::host::{addresses, rootless};
use crate::resolve::ranges::{self, CidrError};
use crate::resolve::specs::{FirewallSpec, NodeKind};
use crate::state::membership::CLIENT_PORT;
use sources::Sources;

pub(super) async fn firewall(
    target: &PreflightCheckContext,
    options: &DoctorOptions,
) -> Vec<PreflightCheckResult> {
    if !host::is_root() {
        return vec![PreflightCheckResult::warning("only root can read it", "run as root")];
    }

    let machine = &target.machine;
    let kind = if target.is_worker { NodeKind::Worker } else { NodeKind::ControlPlane };
    let spec = FirewallSpec::new(machine, &LocalNode::detect(machine), kind);
    let found = match Firewall::with_config(host_setup::firewall::config(&spec)).inspect().await {
        Ok(found) => found,
        Err(error) => {
            return vec![PreflightCheckResult::failure(error.to_string(), "load the module nf_tables")];
        }
    };

    // A machine that is running should have opened the firewall already.
    let opens_at_start = spec.network.manages_firewall() && !target.is_running;
    let findings = found.iter().map(|state| match state {
        FirewallState::Blocked { firewall, can_open: true, .. } if opens_at_start => {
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
    let firewalls: BTreeSet<_> = found
        .iter()
        .filter_map(|state| match state {
            FirewallState::Open { firewall, .. } | FirewallState::Blocked { firewall, .. } => {
                Some(firewall.as_str())
            }
            _ => None,
        })
        .collect();
    // If the host's networks cannot be read, no subnet is assumed, and a warning asks for the nodes' addresses.
    let host = HostNetwork::read().unwrap_or_default();
    let sources = Sources::new(options, &target.machine.node_ips(), &host);

    let mut hints: Vec<_> = firewalls
        .iter()
        .filter_map(|firewall| open_ports::commands(firewall, target, &sources))
        .map(|commands| PreflightCheckResult::ok(format!("for other machines: {commands}")))
        .collect();
    if !hints.is_empty() {
        hints.extend(source_warnings(target, &sources));
    }

    if firewalls.contains("firewalld")
        && !open_ports::has_tunnel(&target.machine)
        && !sources.assumed.is_empty()
    {
        hints.push(PreflightCheckResult::warning(
            "these commands admit no other node to this one's pods",
            "if there are any, name them with --allow-nodes",
        ));
    }
    hints
}

/// Warns if the commands admit too few machines, or too many.
fn source_warnings(target: &PreflightCheckContext, sources: &Sources) -> Vec<PreflightCheckResult> {
    let mut warnings = Vec::new();
    for ip in &sources.uncovered {
        warnings.push(PreflightCheckResult::warning(
            format!("these commands admit no worker to {ip}"),
            "if there are any, name their addresses or private networks with --allow-nodes",
        ));
    }

    if open_ports::serves_gateways(target) {
        for subnet in &sources.assumed {
            warnings.push(PreflightCheckResult::warning(
                format!("these commands let all of {subnet} reach Gateways, past loadBalancerSourceRanges"),
                "if it has hosts other than nodes, name the nodes with --allow-nodes",
            ));
        }
    }
    warnings
}

/// A TCP port on which the machine will listen.
struct ListenPort {
    number: u16,
    /// The component or the clients that need the port.
    purpose: &'static str,
    /// The flag that chooses another port, if there is one.
    flag: Option<&'static str>,
    /// Whether the start fails if the port is in use.
    is_required: bool,
}

impl ListenPort {
    fn is_in_use(&self) -> bool {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, self.number))
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    }

    fn describe_conflict(&self) -> PreflightCheckResult {
        let message = format!("{}, for {}, is in use", self.number, self.purpose);
        let mut remedy = format!("stop what `ss -ltnp sport = {}` shows", self.number);
        if let Some(flag) = self.flag {
            remedy += &format!(", or name another with --{flag}");
        }

        if self.is_required {
            PreflightCheckResult::failure(message, remedy)
        } else {
            PreflightCheckResult::warning(message, remedy)
        }
    }
}

pub(super) fn ports(target: &PreflightCheckContext) -> Vec<PreflightCheckResult> {
    if target.is_running {
        return vec![PreflightCheckResult::ok("the cluster is running")];
    }

    let ports = listen_ports(target);
    let conflicts = ports.iter().filter(|port| port.is_in_use()).map(ListenPort::describe_conflict);
    let numbers: Vec<_> = ports.iter().map(|port| port.number.to_string()).collect();
    PreflightCheckResult::problems_or_ok(conflicts, format!("{} are free", numbers.join(", ")))
}

fn listen_ports(target: &PreflightCheckContext) -> Vec<ListenPort> {
    let machine = &target.machine;
    let settings = machine.settings();
    // A rootless node has a network namespace of its own.
    let shares_network = !rootless::is_requested(machine);

    let mut ports = vec![ListenPort {
        number: machine.kubelet_port(),
        purpose: "the kubelet",
        flag: Some("kubelet-port"),
        is_required: shares_network,
    }];
    if !dns::has_standby() && settings.has(BuiltinComponent::Dns) {
        ports.push(ListenPort {
            number: dns::PORT,
            purpose: "cluster DNS",
            flag: None,
            is_required: shares_network,
        });
    }

    if !target.is_worker {
        ports.push(ListenPort {
            number: machine.control_plane.secure_port(),
            purpose: "the API server",
            flag: Some("secure-port"),
            is_required: true,
        });
        if settings.has(BuiltinComponent::Ingress) {
            ports.push(ListenPort {
                number: settings.ingress_http_port,
                purpose: "Ingresses",
                flag: Some("ingress-http-port"),
                is_required: false,
            });
            ports.push(ListenPort {
                number: settings.ingress_https_port,
                purpose: "Ingresses",
                flag: Some("ingress-https-port"),
                is_required: false,
            });
        }
        ports.push(ListenPort { number: CLIENT_PORT, purpose: "etcdctl", flag: None, is_required: false });
    }

    // The number 0 stands for no fixed port, so nothing can be in its way.
    ports.retain(|port| port.number != 0);
    ports
}

/// Checks the cluster's CIDRs, or those that a first start would choose, against the host's networks.
pub(super) fn address_ranges(target: &PreflightCheckContext) -> Vec<PreflightCheckResult> {
    let error = match check_cidrs(target) {
        Ok(results) => return results,
        Err(failure) => Error::from(failure),
    };

    let result = match error.get_ref().downcast_ref::<CidrError>() {
        Some(CidrError { problem, remedy }) => PreflightCheckResult::failure(problem, remedy),
        None => PreflightCheckResult::failure(error.to_string(), ""),
    };
    vec![result]
}

fn check_cidrs(target: &PreflightCheckContext) -> Result<Vec<PreflightCheckResult>, Failure> {
    let machine = &target.machine;
    let cidrs =
        if target.is_new { ranges::choose_initial(machine, drop)? } else { machine.cidrs().primary() };
    let host = addresses::host_networks(&machine.cidrs(), machine.settings().pod_network)?;

    let remedy = "move the machine to another network, or narrow the range with its flag";
    let warnings = ranges::conflicts(cidrs, &host)
        .into_iter()
        .map(|conflict| PreflightCheckResult::warning(conflict, remedy));

    let ok_message =
        format!("Services {}, pods {}, load balancers {}", cidrs.services, cidrs.pods, cidrs.load_balancers);
    Ok(PreflightCheckResult::problems_or_ok(warnings, ok_message))
}
