//! The commands that let other machines through a host firewall.

use std::ops::RangeInclusive;

use ipnet::IpNet;
use kube_node::internal::network::mesh::Mode;

use super::sources::Sources;
use crate::components::gateway_forwarding::GATEWAY_PORTS;
use crate::components::node::mesh;
use crate::config::{BuiltinComponent, MachineConfig};
use crate::host::pod_network::PodNetworkSpec;
use crate::procedures::doctor::PreflightCheckContext;
use crate::state::membership::{CLIENT_PORT, ControlPlaneMembership, PEER_PORT};

/// A rule that accepts incoming traffic.
struct Rule {
    protocol: &'static str,
    ports: RangeInclusive<u16>,
    /// `None` admits every source.
    source: Option<IpNet>,
}

/// Returns the commands for `firewall`, if it is ufw or firewalld.
pub(super) fn commands(firewall: &str, target: &PreflightCheckContext, sources: &Sources) -> Option<String> {
    let mut rules = internal_rules(target, sources);
    rules.extend(ingress_rules(target, sources));
    // A setting of 0 stands for no fixed port, so there is none to open.
    rules.retain(|rule| *rule.ports.start() != 0);

    let commands: Vec<_> = match firewall {
        "ufw" => rules.iter().map(Rule::ufw_command).chain(ufw_gateway_commands(target)).collect(),
        "firewalld" => firewalld_commands(&rules, &target.machine, sources),
        _ => return None,
    };

    Some(commands.join("; "))
}

fn firewalld_commands(rules: &[Rule], machine: &MachineConfig, sources: &Sources) -> Vec<String> {
    let mut commands = Vec::new();

    // One call of firewall-cmd takes either ports or rich rules.
    for group in rules.chunk_by(|one, next| one.source.is_some() == next.source.is_some()) {
        let options: Vec<_> = group.iter().map(Rule::firewalld_option).collect();
        commands.push(format!("firewall-cmd --permanent {}", options.join(" ")));
    }
    for change in firewalld_pod_changes(machine, sources) {
        commands.push(format!("firewall-cmd --permanent {change}"));
    }

    commands.push("firewall-cmd --reload".to_owned());
    commands
}

/// Returns the rules for the ports that only the cluster's own machines and pods need.
fn internal_rules(target: &PreflightCheckContext, sources: &Sources) -> Vec<Rule> {
    let machine = &target.machine;
    // Pods call the API server, and those of monitoring systems call the kubelet.
    let nodes_and_pods = nodes_and_pods(machine, sources);
    let mut rules = Vec::new();

    if !target.is_worker {
        let port = machine.control_plane.secure_port();
        rules.extend(Rule::restricted("tcp", port..=port, &nodes_and_pods));
        rules.extend(Rule::restricted("tcp", CLIENT_PORT..=PEER_PORT, etcd_sources(machine, sources)));
    }
    if machine.node.tunnel != Some(true) {
        let port = machine.kubelet_port();
        rules.extend(Rule::restricted("tcp", port..=port, &nodes_and_pods));
    }
    for port in mesh::config(&PodNetworkSpec::detect(machine), "").tunnel_ports() {
        rules.extend(Rule::restricted("udp", port..=port, &sources.nodes));
    }
    rules
}

/// Returns the networks that may reach etcd. An etcd member must reach its peers, so it admits all nodes if the
/// caller has not named the control plane. A machine with an external store serves no etcd.
fn etcd_sources<'a>(machine: &MachineConfig, sources: &'a Sources) -> &'a [IpNet] {
    let is_etcd_member = matches!(ControlPlaneMembership::read_etcd_member(&machine.data_dir), Ok(Some(_)));
    if is_etcd_member && sources.control_plane.is_empty() {
        return &sources.nodes;
    }
    if machine.has_external_store() {
        return &[];
    }
    &sources.control_plane
}

fn serves_ingresses(target: &PreflightCheckContext) -> bool {
    let cluster = &target.machine.settings();
    cluster.has(BuiltinComponent::Ingress)
        && (!target.is_worker || cluster.has(BuiltinComponent::IngressOnWorkers))
}

pub(super) fn serves_gateways(target: &PreflightCheckContext) -> bool {
    serves_ingresses(target) && target.machine.settings().gateway_api
}

fn ingress_rules(target: &PreflightCheckContext, sources: &Sources) -> Vec<Rule> {
    let machine = &target.machine;
    let mut rules = Vec::new();

    if serves_ingresses(target) {
        let shared = [machine.settings().ingress_http_port, machine.settings().ingress_https_port];
        rules.extend(shared.map(|port| Rule::public("tcp", port..=port)));
    }
    if serves_gateways(target) {
        // These admit the connections that another node has DNATed.
        for protocol in ["tcp", "udp"] {
            rules.extend(Rule::restricted(protocol, GATEWAY_PORTS, &nodes_and_pods(machine, sources)));
        }
    }
    rules
}

/// Admits the clients that this node has DNATed to a Gateway's socket, as firewalld does by itself.
///
/// `ufw allow` cannot match on that, and would let clients bypass `loadBalancerSourceRanges` by connecting directly.
fn ufw_gateway_commands(target: &PreflightCheckContext) -> Vec<String> {
    let cluster = &target.machine.settings();
    let has_outside_clients = cluster.load_balancer_range.is_some() || cluster.load_balancer_on_nodes;
    if !serves_gateways(target) || !has_outside_clients {
        return Vec::new();
    }

    // The sockets listen only on the primary node IP.
    let is_ipv6 = target.machine.cluster_cidrs().first().is_some_and(|pods| pods.addr().is_ipv6());
    let suffix = if is_ipv6 { "6" } else { "" };
    let file = format!("/etc/ufw/before{suffix}.rules");
    let (first, last) = GATEWAY_PORTS.into_inner();

    let mut commands = Vec::new();
    for protocol in ["tcp", "udp"] {
        let condition = format!("-p {protocol} --dport {first}:{last} -m conntrack --ctstate DNAT");
        let rule = format!("-A ufw{suffix}-before-input {condition} -j ACCEPT");
        // The command first deletes an earlier copy of the rule, so that it can be run again.
        commands.push(format!("sed -i -e '/^{rule}$/d' -e '/^:ufw{suffix}-before-input /a {rule}' {file}"));
    }
    commands.push("ufw reload".to_owned());
    commands
}

fn nodes_and_pods(machine: &MachineConfig, sources: &Sources) -> Vec<IpNet> {
    [sources.nodes.clone(), machine.cluster_cidrs()].concat()
}

/// Returns whether the pod network can use a tunnel, as it does beside firewalld.
pub(super) fn has_tunnel(machine: &MachineConfig) -> bool {
    !matches!(machine.settings().pod_network, Mode::Direct | Mode::None)
}

fn firewalld_pod_changes(machine: &MachineConfig, sources: &Sources) -> Vec<String> {
    if has_tunnel(machine) {
        // The built-in network trusts its tunnel by itself, but other networks get no rules.
        return vec!["--zone=trusted --add-interface=kube+".to_owned()];
    }

    // Without a tunnel, packets for pods arrive in the zone of the node network. Trusting the pod CIDR as a
    // source is not enough: webhook calls and masqueraded node ports come from node IPs.
    let mut settings = vec!["--add-ingress-zone=ANY".to_owned(), "--add-egress-zone=ANY".to_owned()];
    // A subnet that only stands in for the nodes would let every neighbour reach the pods.
    let named_nodes = if sources.assumed.is_empty() { &sources.nodes } else { &sources.control_plane };
    for source in [named_nodes.clone(), machine.cluster_cidrs()].concat() {
        let pods = machine.cluster_cidrs().into_iter().filter(|pods| family(*pods) == family(source));
        settings.extend(pods.map(|pods| rich_rule(source, &format!("destination address={pods}"))));
    }

    // Creating a policy fails if it exists, and the commands are run again for each new node.
    let create = "--path-policy=kube-pods 2>/dev/null || firewall-cmd --permanent --new-policy=kube-pods";
    let mut changes = vec![create.to_owned()];
    changes.extend(settings.iter().map(|setting| format!("--policy=kube-pods {setting}")));
    changes
}

impl Rule {
    fn public(protocol: &'static str, ports: RangeInclusive<u16>) -> Self {
        Self { protocol, ports, source: None }
    }

    fn restricted(protocol: &'static str, ports: RangeInclusive<u16>, sources: &[IpNet]) -> Vec<Self> {
        sources.iter().map(|source| Self { protocol, ports: ports.clone(), source: Some(*source) }).collect()
    }

    fn ufw_command(&self) -> String {
        let ports = self.format_ports(':');
        match self.source {
            Some(source) => format!("ufw allow from {source} to any port {ports} proto {}", self.protocol),
            None => format!("ufw allow {ports}/{}", self.protocol),
        }
    }

    fn firewalld_option(&self) -> String {
        let ports = self.format_ports('-');
        match self.source {
            Some(source) => rich_rule(source, &format!("port port={ports} protocol={}", self.protocol)),
            None => format!("--add-port={ports}/{}", self.protocol),
        }
    }

    fn format_ports(&self, separator: char) -> String {
        let (first, last) = self.ports.clone().into_inner();
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    }
}

fn rich_rule(source: IpNet, condition: &str) -> String {
    format!("--add-rich-rule='rule family={} source address={source} {condition} accept'", family(source))
}

fn family(network: IpNet) -> &'static str {
    if network.addr().is_ipv4() { "ipv4" } else { "ipv6" }
}
