//! Clusters on the reader's own store or runtime.

use std::sync::Arc;

use crate::guide::Guide;
use crate::machine::Machine;
use crate::network::Network;
use crate::scenarios::operating::server::Server;
use crate::shell::eventually;

/// One machine has the three addresses, and a member at each.
const RUN_ETCD: &str = "
create() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt ${@:2}; }
signed='-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE'
create ca
create client $signed
create member $signed -addext subjectAltName=IP:192.0.2.1,IP:192.0.2.2,IP:192.0.2.3

for host in 1 2 3; do
    ip address add 192.0.2.$host/24 dev eth0
    client=https://192.0.2.$host:2379 peer=http://127.0.0.$host:2380
    etcd --name $host --initial-cluster 1=http://127.0.0.1:2380,2=http://127.0.0.2:2380,3=http://127.0.0.3:2380 \
        --listen-client-urls $client --advertise-client-urls $client --listen-peer-urls $peer --initial-advertise-peer-urls $peer \
        --client-cert-auth --trusted-ca-file ca.crt --cert-file member.crt --key-file member.key &
done
wait";

const ETCDCTL: &str =
    "etcdctl --endpoints https://192.0.2.3:2379 --cacert ca.crt --cert client.crt --key client.key";

/// Builds one image that sleeps, for both sandboxes and containers.
const BUILD_IMAGE: &str = r#"
install -D "$(command -v busybox)" layer/bin/sleep
tar -C layer -cf layer.tar .
cat >config.json <<JSON
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Cmd": ["/bin/sleep", "1000000"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c -64)"]}}
JSON
echo '[{"Config": "config.json", "RepoTags": ["localhost/sleep:1"], "Layers": ["layer.tar"]}]' >manifest.json
tar -cf image.tar config.json manifest.json layer.tar
"#;

/// The socket is the default one, in the machine's own `/run`.
const RUN_CONTAINERD: &str = r#"
mkdir -p cni/bin cni/conf
ln -s /usr/lib/cni/loopback cni/bin
cat >containerd.toml <<TOML
version = 2
[plugins."io.containerd.internal.v1.opt"]
  path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/sleep:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "$PWD/cni/bin"
  conf_dir = "$PWD/cni/conf"
TOML
exec containerd --config containerd.toml
"#;

pub(super) fn start_on_etcd(guide: &Guide, network: &Arc<Network>) {
    // The page's first member has the address of the LAN's router.
    network.run("ip address flush dev lan").unwrap();
    let etcd = Machine::power_on(network, "two");
    etcd.spawn("etcd", RUN_ETCD);
    eventually(|| etcd.run(&format!("{ETCDCTL} endpoint health")));

    let one = Server::boot(network, "one");
    one.machine.run("install -D -t /etc/etcd ../two/{ca.crt,client.crt,client.key}").unwrap();
    one.start(guide.commands("With an external store", 1));
    one.await_ready("one");

    one.run("kubectl create configmap external");
    etcd.run(&format!("{ETCDCTL} get --prefix --keys-only /registry | grep default/external")).unwrap();
}

pub(super) fn start_on_containerd(guide: &Guide, network: &Arc<Network>) {
    let one = Server::boot(network, "one");
    one.run(BUILD_IMAGE);
    one.machine.spawn("containerd", RUN_CONTAINERD);
    one.await_output("ctr -n k8s.io images import image.tar", "localhost/sleep:1");

    one.start(guide.commands("On containerd", 1));
    one.await_ready("one");

    one.await_output("kubectl get serviceaccounts", "default");
    one.run("kubectl run sleep --image localhost/sleep:1");
    one.run("kubectl wait pod/sleep --for condition=Ready --timeout 2m");

    let status = "kubectl get pod sleep -o 'jsonpath={..containerID} {..podIP}'";
    one.assert_prints(status, &["containerd://", " 10.244."]);
}
