//! Machines join and leave.

use std::sync::Arc;
use std::thread;

use crate::guide::Guide;
use crate::network::Network;
use crate::node::{FOREGROUND, Node};

const NAT: &str = "Nodes behind NAT";

/// The LAN's router forwards the public address to the machine `one`.
const FORWARD_PUBLIC_ADDRESS: &str = "nft 'table ip router {
    chain inbound { type nat hook prerouting priority -100; ip daddr 203.0.113.5 dnat to 192.0.2.10; }
    chain outbound { type nat hook postrouting priority 100; ct status dnat masquerade; }
}'";

const START_AT_PUBLIC_ADDRESS: &str =
    "cluster service install --no-demo --advertise-address 203.0.113.5 --node-external-ip 203.0.113.5";

const DROP_INBOUND_CONNECTIONS: &str = "nft 'table ip home {
    chain inbound { type filter hook input priority 0; iifname eth0 ct state new drop; }
}'";

pub(super) fn grow_and_shrink(guide: &Guide, network: &Arc<Network>) {
    let one = Node::boot(network, "one");
    one.assert_prints(guide.commands("Starting a cluster", 1), &["one", " Ready ", "control-plane"]);

    one.assert_prints(guide.commands("The control plane as pods", 1), &["is healthy"]);

    add_and_remove_worker(guide, &one, &Node::boot(network, "worker"));
    add_control_plane_nodes(guide, network, one);
}

pub(super) fn install_unattended(guide: &Guide, network: &Arc<Network>) {
    let one = Node::boot(network, "one");
    one.run(guide.commands("Unattended installs", 1));
    assert_eq!(one.run("ls lab"), "control-plane\nfirst\nworker\n");

    let worker = Node::boot(network, "worker");
    worker.machine.run("cp -r ../one/home/lab/worker home/").unwrap();

    thread::scope(|scope| {
        scope.spawn(|| one.run("cp -rT lab/first /var/lib/kube; cluster service install"));
        worker.run(guide.commands("Unattended installs", 2));
    });
    one.assert_prints("kubectl get node worker", &[" Ready "]);
}

pub(super) fn join_from_behind_nat(guide: &Guide, network: &Arc<Network>) {
    for number in [1, 2] {
        guide.skip(NAT, number, "the kernel may lack WireGuard, which the part `guest-wireguard` has");
    }
    network.run("sysctl -w net.ipv4.ip_forward=1").unwrap();
    network.run(FORWARD_PUBLIC_ADDRESS).unwrap();

    // The machine's own commands use its public address too, so the router has to send them back.
    let one = Node::boot(network, "one");
    network.run("bridge link set dev one hairpin on").unwrap();
    one.run(START_AT_PUBLIC_ADDRESS);

    let join = one.run("cluster token create --print-join-command");
    let value = |flag| join.split_whitespace().skip_while(|word| *word != flag).nth(1).unwrap();

    let worker = Node::boot(network, "worker");
    worker.run(DROP_INBOUND_CONNECTIONS);
    let variables = format!("TOKEN={} CA_HASH={}", value("--token"), value("--ca-hash"));
    worker.start(&format!("{variables}\n{}", guide.commands(NAT, 3)));

    one.await_output("kubectl get nodes -l cluster.local/node-tunnel=true", "worker");
    one.await_output("kubectl get --raw /api/v1/nodes/worker/proxy/healthz", "ok");
}

fn add_and_remove_worker(guide: &Guide, one: &Node, worker: &Node) {
    worker.start(&one.run(guide.commands("Adding nodes", 1)));
    one.await_ready("worker");

    worker.interrupt(FOREGROUND);
    worker.run("cluster service install");
    one.run("kubectl get --raw /api/v1/nodes/worker/proxy/healthz");

    worker.run(guide.commands("Removing a node", 1));
    assert_eq!(one.run("kubectl get nodes -o name"), "node/one\n");
    worker.run("test ! -e /etc/systemd/system/cluster.service");
    assert_eq!(worker.run("nft list tables"), "");
}

fn add_control_plane_nodes(guide: &Guide, network: &Arc<Network>, one: Node) {
    let output = one.run(guide.commands("High availability", 1));
    let join = output.lines().find(|line| line.starts_with("cluster join")).unwrap();

    let others = ["two", "three"].map(|name| Node::boot(network, name));
    for other in &others {
        other.start(join);
        other.await_ready(other.machine.name);
    }
    one.await_output("cluster status -o json | tr -d ' '", r#""failureTolerance":1"#);

    // The cluster still accepts writes after a power cut.
    drop(one);
    others[0]
        .await_output("kubectl label node two survived=true --overwrite --request-timeout 10s", "node/two");
}
