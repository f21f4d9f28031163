//! Clusters on the reader's own store or runtime.

use std::sync::Arc;

use crate::guide::Guide;
use crate::image::{PAUSE, sleeping_archive};
use crate::machine::Machine;
use crate::network::Network;
use crate::node::Node;
use crate::scenarios::containerd::start_containerd;
use crate::scenarios::etcd::{CLIENT_TLS, SERVER_TLS, create_certificates};
use crate::shell::eventually;

/// One machine has the three addresses, and a member at each.
const RUN_ETCD: &str = "
for host in 1 2 3; do
    ip address add 192.0.2.$host/24 dev eth0
    client=https://192.0.2.$host:2379 peer=http://127.0.0.$host:2380
    etcd --name $host --initial-cluster 1=http://127.0.0.1:2380,2=http://127.0.0.2:2380,3=http://127.0.0.3:2380 \
        --listen-client-urls $client --advertise-client-urls $client --listen-peer-urls $peer --initial-advertise-peer-urls $peer \
        $tls &
done
wait";

pub(super) fn start_on_etcd(guide: &Guide, network: &Arc<Network>) {
    // The page's first member has the address of the LAN's router.
    network.run("ip address flush dev lan").unwrap();
    let etcd = Machine::power_on(network, "two");
    let addresses = [1, 2, 3].map(|host| format!("192.0.2.{host}"));
    etcd.run(&format!("cd ..; {}", create_certificates(&addresses))).unwrap();
    etcd.spawn("etcd", &format!("tls='{SERVER_TLS}'{RUN_ETCD}"));

    let etcdctl = |arguments| {
        etcd.run(&format!("cd ..; etcdctl --endpoints https://192.0.2.3:2379 {CLIENT_TLS} {arguments}"))
    };
    eventually(|| etcdctl("endpoint health"));

    let one = Node::boot(network, "one");
    one.machine.run("install -D -t /etc/etcd ../tls/{ca.crt,client.crt,client.key}").unwrap();
    one.start(guide.commands("With an external store", 1));
    one.await_ready("one");

    one.run("kubectl create configmap external");
    etcdctl("get --prefix --keys-only /registry | grep default/external").unwrap();
}

pub(super) fn start_on_containerd(guide: &Guide, network: &Arc<Network>) {
    let one = Node::boot(network, "one");
    one.run(&sleeping_archive());

    // These are the default paths, in the machine's own `/var/lib` and `/run`.
    start_containerd(&one.machine, "/var/lib/containerd", "/run/containerd/containerd.sock");
    one.await_output("ctr -n k8s.io images import image.tar", PAUSE);

    one.start(guide.commands("On containerd", 1));
    one.await_ready("one");

    one.await_output("kubectl get serviceaccounts", "default");
    one.run_pod("sleep", PAUSE);

    let status = "kubectl get pod sleep -o 'jsonpath={..containerID} {..podIP}'";
    one.assert_prints(status, &["containerd://", " 10.244."]);
}
