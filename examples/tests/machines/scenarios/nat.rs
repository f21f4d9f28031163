//! Two workers behind one masqueraded address. `.ci/scenarios/paths` covers their pods' traffic.

use serde_json::json;
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster, IMAGE};
use crate::network::address;
use crate::shell::{assert_refused, ensure, eventually, progress, shell};

const WORKERS: [&str; 2] = ["three", "worker"];

#[test]
#[ignore = "takes minutes: .ci/long nat"]
fn kubelets_are_reached_through_tunnels() {
    if !require_root() || !require_programs(&["kubectl", "curl", "nft"]) {
        return;
    }
    let backend =
        Backend { program: BINARY.into(), flags: String::new(), prepare: String::new(), boot: |_| {} };
    let cluster = Cluster::new(backend);
    let router = Router::insert(&cluster);

    cluster.start("one");
    eventually(|| cluster.network.run("cp one/data/admin.kubeconfig ."));
    cluster.await_ready("one");

    join_workers(&cluster);
    assert_kubelets_work(&cluster, "one");
    assert_large_streams_are_complete(&cluster);
    assert_refused(cluster.kubectl("one", "get --raw /api/v1/nodes/worker:10256/proxy/"), "only its kubelet");

    progress("the router gets another address");
    router.run("ip -4 address flush dev wan; ip address add 192.0.2.21/24 dev wan");
    assert_kubelets_work(&cluster, "one");

    // The second control plane node moves the first one's API server into a static pod.
    cluster.join("two", "");
    assert_kubelets_work(&cluster, "two");
    assert_kubelets_work(&cluster, "one");

    assert_same_private_address_works(&cluster, &router);
    assert_flags_revert(&cluster);
}

fn join_workers(cluster: &Cluster) {
    let join = cluster.join_arguments("");
    start(cluster, "three", &format!("{join} --node-name three --node-tunnel --node-external-ip 192.0.2.20"));
    start(cluster, "worker", &format!("{join} --node-name worker"));

    eventually(|| {
        let status = cluster.cli("one", "status").err().unwrap_or_default();
        ensure(status.contains("--node-tunnel") && status.contains("198.51.100.3"), status)
    });
    cluster.kill("worker");
    start(cluster, "worker", "join --node-tunnel");

    for name in WORKERS {
        create_pod_with_volume(cluster, name);
    }
    await_output(cluster, "one", "get node three -o wide", "192.0.2.20");
}

fn create_pod_with_volume(cluster: &Cluster, node: &str) {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": {
        "nodeSelector": {"kubernetes.io/hostname": node},
        "containers": [{"name": "main", "image": IMAGE, "imagePullPolicy": "Never",
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}],
    }});
    cluster.apply("one", &pod);
}

fn assert_kubelets_work(cluster: &Cluster, server: &str) {
    for name in WORKERS {
        await_output(cluster, server, &format!("exec {name} -- get http://127.0.0.1:8080/"), name);
        await_output(cluster, server, &format!("logs {name}"), "GET");
        await_output(cluster, server, &format!("logs {name} --insecure-skip-tls-verify-backend"), "GET");
        await_output(cluster, server, &format!("top node {name}"), "Mi");

        let script = format!(
            "NO_PROXY='*' kubectl --kubeconfig ../admin.kubeconfig --server https://{}:6443 port-forward {name} 8080 &>forward.log &
            trap 'kill $!' EXIT
            curl -s --noproxy '*' --max-time 10 --retry 20 --retry-delay 1 --retry-connrefused http://127.0.0.1:8080/",
            address(server)
        );
        assert_eq!(eventually(|| cluster.machine("one").run(&script)).trim(), name);
    }
    progress(&format!("{server} reaches both kubelets"));
}

fn assert_large_streams_are_complete(cluster: &Cluster) {
    cluster.network.run("seq 1000000 >sent").unwrap();
    cluster.kubectl("one", "exec -i worker -- cat <sent >received").unwrap();
    cluster.network.run("cmp sent received").unwrap();
}

/// Moves `worker` behind a second router, where it has the address that `three` has behind the first.
fn assert_same_private_address_works(cluster: &Cluster, first: &Router) {
    cluster.kill("worker");
    eventually(|| {
        let error = cluster.kubectl("one", "logs worker").err().unwrap_or_default();
        ensure(error.contains("no tunnel to this API server"), error)
    });

    let second = Router::new(cluster, 30);
    first.run(&format!("ip link set worker netns {}", cluster.network.namespace));
    second.attach(cluster, "worker", 2);
    cluster.machine("worker").run("rm data/kubelet/pki/kubelet-server-current.pem").unwrap();
    start(cluster, "worker", "join");

    await_output(cluster, "one", "get node worker -o wide", "198.51.100.2");
    assert_kubelets_work(cluster, "two");
}

fn assert_flags_revert(cluster: &Cluster) {
    cluster.kill("three");
    assert_refused(cluster.cli("three", &cluster.join_arguments("--control-plane")), "is for workers");
    start(cluster, "three", "join --node-tunnel=false --node-external-ip ''");

    await_output(cluster, "one", "get nodes -l cluster.local/node-tunnel=false", "three");
    eventually(|| {
        let types = cluster.get("one", "node three", ".status.addresses[*].type");
        ensure(types == "InternalIP Hostname", types)
    });
}

fn start(cluster: &Cluster, name: &str, arguments: &str) {
    let script = format!("echo $$ >cluster.pid; exec {BINARY} {arguments} --data-dir $PWD/data");
    cluster.machine(name).spawn("cluster", &script);
}

#[track_caller]
fn await_output(cluster: &Cluster, server: &str, arguments: &str, expected: &str) {
    eventually(|| {
        let output = cluster.kubectl(server, arguments)?;
        ensure(output.contains(expected), output)
    });
}

/// A router that masquerades 198.51.100.0/24, to which the LAN has no route.
struct Router {
    namespace: String,
}

impl Router {
    fn insert(cluster: &Cluster) -> Self {
        let router = Self::new(cluster, 20);
        for (name, host) in WORKERS.into_iter().zip(2..) {
            router.attach(cluster, name, host);
        }
        router
    }

    fn new(cluster: &Cluster, host: u8) -> Self {
        let lan = &cluster.network.namespace;
        let router = Self { namespace: format!("{lan}-router{host}") };
        shell(&format!("ip netns add {}", router.namespace)).unwrap();

        router.run(&format!(
            "ip link add wan up type veth peer name router{host} netns {lan}
            ip -n {lan} link set router{host} master lan up
            ip address add 192.0.2.{host}/24 dev wan
            ip link add home up type bridge
            ip address add 198.51.100.1/24 dev home
            sysctl -w net.ipv4.ip_forward=1
            nft 'table ip router {{
                chain outbound {{ type nat hook postrouting priority 100; oifname wan masquerade random; }}
            }}'"
        ));
        router
    }

    /// Moves a machine's cable from the LAN to the private network.
    fn attach(&self, cluster: &Cluster, name: &str, host: u8) {
        cluster.network.run(&format!("ip link set {name} netns {}", self.namespace)).unwrap();
        self.run(&format!("ip link set {name} master home up"));

        let script = format!(
            "ip -4 address flush dev eth0
            ip address add 198.51.100.{host}/24 dev eth0
            ip route replace default via 198.51.100.1"
        );
        cluster.machine(name).run(&script).unwrap();
    }

    fn run(&self, script: &str) {
        shell(&format!("nsenter --net=/run/netns/{} bash -e <<'END'\n{script}\nEND", self.namespace))
            .unwrap();
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = shell(&format!("ip netns delete {}", self.namespace));
    }
}
