//! The commands that let other machines through a host firewall.

use ipnet::IpNet;
use kube_node::network::mesh::Mode;

use crate::components::node::mesh;
use crate::config::MachineConfig;
use crate::host::pod_network::PodNetworkSpec;
use crate::state::membership::{CLIENT_PORT, ControlPlaneMembership, PEER_PORT};

/// Returns the commands for `firewall`, if it is ufw or firewalld.
pub(super) fn commands(firewall: &str, machine: &MachineConfig) -> Option<String> {
    let commands: Vec<_> = match firewall {
        "ufw" => ports(machine).iter().map(|port| format!("ufw allow {port}")).collect(),
        "firewalld" => {
            let changes =
                firewalld_changes(machine).into_iter().map(|change| format!("--permanent {change}"));
            changes
                .chain(["--reload".to_owned()])
                .map(|arguments| format!("firewall-cmd {arguments}"))
                .collect()
        }
        _ => return None,
    };

    Some(commands.join("; "))
}

fn ports(machine: &MachineConfig) -> Vec<String> {
    let cluster = &machine.cluster;
    let tcp = [
        machine.control_plane.secure_port,
        machine.kubelet_port(),
        cluster.ingress_http_port,
        cluster.ingress_https_port,
    ];
    let tcp = tcp.into_iter().filter(|port| *port != 0).chain(etcd_ports(machine));
    let tcp = tcp.map(|port| format!("{port}/tcp"));

    let udp = mesh::config(&PodNetworkSpec::detect(machine), "").tunnel_ports();
    tcp.chain(udp.into_iter().map(|port| format!("{port}/udp"))).collect()
}

fn etcd_ports(machine: &MachineConfig) -> Vec<u16> {
    match ControlPlaneMembership::read_etcd_member(&machine.data_dir) {
        Ok(Some(_)) => vec![CLIENT_PORT, PEER_PORT],
        _ => Vec::new(),
    }
}

fn firewalld_changes(machine: &MachineConfig) -> Vec<String> {
    let ports: Vec<_> = ports(machine).iter().map(|port| format!("--add-port={port}")).collect();
    let mut changes = vec![ports.join(" ")];

    match machine.cluster.pod_network {
        // Without a tunnel, packets for pods arrive in the zone of the node network. Trusting the pod CIDR as a
        // source is not enough: webhook calls and masqueraded node ports come from node IPs.
        Mode::Direct | Mode::None => {
            changes.push("--new-policy=kube-pods".to_owned());
            let rules = machine.cluster_cidrs().into_iter().map(accept_rule);
            let settings = ["--add-ingress-zone=ANY", "--add-egress-zone=ANY"]
                .map(str::to_owned)
                .into_iter()
                .chain(rules);
            changes.extend(settings.map(|setting| format!("--policy=kube-pods {setting}")));
        }
        // The built-in network trusts its tunnel by itself, but other networks get no rules.
        _ => changes.push("--zone=trusted --add-interface=kube+".to_owned()),
    }
    changes
}

fn accept_rule(pods: IpNet) -> String {
    let family = if pods.addr().is_ipv4() { "ipv4" } else { "ipv6" };
    format!("--add-rich-rule='rule family={family} destination address={pods} accept'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewall_hint_opens_etcd_ports_only_on_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let hint = || commands("ufw", &MachineConfig::new(dir.path())).unwrap();
        assert!(!hint().contains("2379"));

        ControlPlaneMembership::example().write(dir.path()).unwrap();
        assert!(hint().contains("ufw allow 2379/tcp; ufw allow 2380/tcp"));
    }
}
