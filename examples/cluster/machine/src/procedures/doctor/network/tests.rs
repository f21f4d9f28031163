use ipnet::IpNet;
use kube_node::internal::network::host::Network;
use kube_node::internal::network::mesh::Mode;

use super::*;
use crate::config::MachineConfig;
use crate::state::membership::ControlPlaneMembership;

struct Fixture {
    target: PreflightCheckContext,
    options: DoctorOptions,
    address: IpNet,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(address: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let machine = MachineConfig::new(dir.path());
        let target = PreflightCheckContext { machine, is_new: true, is_worker: false, is_running: false };
        Self { target, options: DoctorOptions::default(), address: address.parse().unwrap(), _dir: dir }
    }

    fn become_etcd_member(&self) {
        ControlPlaneMembership::example().write(&self.target.machine.data_dir).unwrap();
    }

    fn sources(&self) -> Sources {
        let host = HostNetwork::new([Network::Address(self.address, "eth0".into())]);
        Sources::new(&self.options, &[self.address.addr()], &host)
    }

    /// Returns the commands that contain `text`.
    fn commands(&self, firewall: &str, text: &str) -> Vec<String> {
        let commands = open_ports::commands(firewall, &self.target, &self.sources()).unwrap();
        commands.split("; ").filter(|command| command.contains(text)).map(str::to_owned).collect()
    }
}

#[test]
fn doctor_shows_remedy_of_unusable_cidrs_apart_from_problem() {
    let mut fixture = Fixture::new("192.168.1.5/24");
    fixture.target.machine.ranges.pods = vec!["fd00:1::/56".parse().unwrap()];

    let results = address_ranges(&fixture.target);
    let [result] = &results[..] else { panic!("{results:?}") };
    assert_eq!(result.message, "--cluster-cidr and --service-cidr differ in their IP families");
    assert_eq!(result.remedy, "give both the same ones, in the same order");
}

#[test]
fn firewall_commands_open_only_the_ingress_to_every_source() {
    let mut fixture = Fixture::new("192.168.1.5/24");
    fixture.become_etcd_member();
    fixture.target.machine.cluster.gateway_api = Some(true);
    fixture.target.machine.cluster.load_balancer_on_nodes = Some(true);

    let mut public = fixture.commands("ufw", "ufw allow");
    public.retain(|command| !command.contains(" from "));
    assert_eq!(public, ["ufw allow 80/tcp", "ufw allow 443/tcp"]);
    assert_eq!(
        fixture.commands("firewalld", "--add-port"),
        ["firewall-cmd --permanent --add-port=80/tcp --add-port=443/tcp"]
    );
}

#[test]
fn firewall_commands_warn_if_they_open_gateways_to_an_assumed_subnet() {
    let count = |fixture: &Fixture| source_warnings(&fixture.target, &fixture.sources()).len();
    let mut fixture = Fixture::new("192.168.1.5/24");
    assert_eq!(count(&fixture), 0);

    fixture.target.machine.cluster.gateway_api = Some(true);
    assert_eq!(count(&fixture), 1);

    fixture.options.allow_nodes = vec!["192.168.1.6/32".parse().unwrap()];
    assert_eq!(count(&fixture), 0);
}

#[test]
fn firewall_commands_warn_if_they_admit_only_the_control_plane() {
    let count = |fixture: &Fixture| source_warnings(&fixture.target, &fixture.sources()).len();
    let mut fixture = Fixture::new("203.0.113.5/24");
    fixture.options.allow_control_plane = vec!["203.0.113.6/32".parse().unwrap()];
    assert_eq!(count(&fixture), 1);

    fixture.options.allow_nodes = vec!["203.0.113.7/32".parse().unwrap()];
    assert_eq!(count(&fixture), 0);
}

#[test]
fn firewall_commands_open_etcd_to_a_private_subnet_or_named_machines() {
    let rule = |source: &str| format!("ufw allow from {source} to any port 2379:2380 proto tcp");
    for (address, subnet) in [
        ("192.168.1.5/24", Some("192.168.1.0/24")),
        ("fd00::5/64", Some("fd00::/64")),
        ("10.0.0.5/32", None),
        ("203.0.113.5/24", None),
        ("2001:db8::5/64", None),
    ] {
        let mut fixture = Fixture::new(address);
        assert!(fixture.commands("ufw", "2379").is_empty());

        fixture.become_etcd_member();
        assert_eq!(fixture.commands("ufw", "2379"), Vec::from_iter(subnet.map(rule)));

        fixture.options.allow_control_plane = vec!["192.0.2.7/32".parse().unwrap()];
        assert_eq!(fixture.commands("ufw", "2379"), [rule("192.0.2.7/32")]);
    }
}

#[test]
fn firewall_commands_open_only_the_ports_that_the_settings_use() {
    let check = |text: &str, change: fn(&mut PreflightCheckContext)| {
        let mut fixture = Fixture::new("192.168.1.5/24");
        fixture.target.machine.cluster.gateway_api = Some(true);
        fixture.target.machine.cluster.load_balancer_on_nodes = Some(true);
        assert!(!fixture.commands("ufw", text).is_empty(), "{text}");

        change(&mut fixture.target);
        assert!(fixture.commands("ufw", text).is_empty(), "{text}");
    };

    check("6443", |target| target.is_worker = true);
    check("10250", |target| target.machine.node.tunnel = Some(true));
    check("8472", |target| target.machine.cluster.pod_network = Some(Mode::Direct));
    check("80/tcp", |target| target.machine.cluster.disable.push(BuiltinComponent::Ingress));
    check("10400", |target| target.machine.cluster.gateway_api = Some(false));
    check("udp --dport 10400:10911 -m conntrack --ctstate DNAT", |target| {
        target.machine.cluster.load_balancer_on_nodes = Some(false)
    });
}

#[test]
fn firewall_commands_open_pods_only_to_named_nodes() {
    let mut fixture = Fixture::new("192.168.1.5/24");
    fixture.target.machine.cluster.pod_network = Some(Mode::Direct);
    assert_eq!(fixture.commands("firewalld", "address=10.244.0.0/16 destination").len(), 1);
    assert!(fixture.commands("firewalld", "address=192.168.1.0/24 destination").is_empty());

    fixture.options.allow_nodes = vec!["192.168.1.0/24".parse().unwrap()];
    assert_eq!(fixture.commands("firewalld", "address=192.168.1.0/24 destination").len(), 1);
}
