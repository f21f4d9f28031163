//! An external etcd with mutual TLS, with a member on each control plane machine.

use std::time::Duration;

use serde_json::json;
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster, IMAGE};
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, MACHINES, address, except};
use crate::shell::{Output, assert_refused, ensure, eventually, progress, sleep};

const LEASES: [&str; 3] = ["kube-controller-manager", "kube-scheduler", "cluster"];

const TLS_DIR: &str = "/run/tls";
/// Machine three has its certificates only here, so it works only while it remembers its own flags.
const OTHER_TLS_DIR: &str = "/run/other-tls";

const CREATE_CERTIFICATES: &str = "
mkdir tls; cd tls
create() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt ${@:2}; }
signed='-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE'
create ca
create client $signed
create member $signed -addext subjectAltName=$names
";
pub(crate) const CLIENT_TLS: &str = "--cacert tls/ca.crt --cert tls/client.crt --key tls/client.key";
pub(crate) const SERVER_TLS: &str = "--client-cert-auth --trusted-ca-file ../tls/ca.crt \
    --cert-file ../tls/member.crt --key-file ../tls/member.key";

#[test]
#[ignore = "takes minutes: .ci/long ha-etcd"]
fn survives_loss_of_any_machine() {
    if !require_root() || !require_programs(&["kubectl", "curl", "etcd", "etcdctl", "openssl"]) {
        return;
    }

    let flags = format!("{} --etcd-prefix /ha", store_flags(TLS_DIR));
    let prepare = create_certificates(&MACHINES.map(address));
    let mut cluster = Cluster::new(Backend { program: BINARY.into(), flags, prepare, boot });
    eventually(|| etcdctl(&cluster, "one", "endpoint health"));
    cluster.init();

    cluster.kubectl("one", "create secret generic early --from-literal value=plaintext").unwrap();
    cluster.cli("one", "encryption enable").unwrap();
    other_stores_are_refused(&cluster);

    cluster.join("two", "");
    cluster.join("three", &store_flags(OTHER_TLS_DIR));
    second_cluster_is_refused(&cluster);
    cluster.join("worker", "");
    cluster.assert_no_static_pods();

    encryption_key_rotates(&cluster);
    follower_provisions_volume(&cluster);
    partitioned_leader_is_elected_again(&cluster);
    empty_store_is_refused(&cluster);
    member_waits_for_etcd(&cluster);

    cluster.cut_power_of_each_machine();
    assert_secret_readable(&cluster);
    cluster.kubectl("one", "delete pod data --now --ignore-not-found").unwrap();
    cluster.leave("one");
}

fn other_stores_are_refused(cluster: &Cluster) {
    let cause = "does not see the cluster's store";
    let join = cluster.join_arguments("--control-plane");
    assert_join_refused(cluster, "prefix", &format!("{join} --etcd-prefix /other"), cause);

    // The copy is newer than the token, so it has everything that the join command refers to.
    let url = format!("https://{}:2379", address("worker"));
    etcdctl(cluster, "one", "snapshot save snapshot.db").unwrap();
    let script = format!(
        "etcdctl snapshot restore ../snapshot.db --data-dir etcd
        etcd --data-dir etcd --listen-client-urls {url} --advertise-client-urls {url} {SERVER_TLS}"
    );
    cluster.machine("worker").spawn("etcd", &script);
    eventually(|| etcdctl(cluster, "worker", "endpoint health"));
    assert_join_refused(cluster, "copy", &format!("{join} --store etcd={url}"), cause);
}

fn second_cluster_is_refused(cluster: &Cluster) {
    progress("a second cluster on the same store is refused");
    let flags = store_flags(TLS_DIR);
    let command = format!("{BINARY} {flags} --etcd-prefix /ha --node-name fresh --data-dir $PWD/fresh");
    assert_refused(cluster.machine("worker").run(&command), "another API server");
}

fn encryption_key_rotates(cluster: &Cluster) {
    progress("the encryption key rotates");
    let old_key = secret_key_name(cluster);
    assert_secret_readable(cluster);

    cluster.cli("three", "encryption rotate").unwrap();
    assert_ne!(secret_key_name(cluster), old_key);
    assert_secret_readable(cluster);
}

fn follower_provisions_volume(cluster: &Cluster) {
    let leaders =
        ["kube-controller-manager", "cluster"].map(|lease| await_leader(cluster, lease, &CONTROL_PLANES));
    let follower = CONTROL_PLANES.into_iter().rfind(|name| !leaders.contains(name)).unwrap();
    progress(&format!("the follower {follower} provisions a volume"));

    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "data"}, "spec": {
        "nodeSelector": {"kubernetes.io/hostname": follower},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"name": "main", "image": IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
    }});
    cluster.apply(follower, &claim);
    cluster.apply(follower, &pod);
    eventually(|| cluster.kubectl(follower, "exec data -- sh -c 'echo x > /data/marker'"));

    let find_marker = || {
        cluster
            .network
            .run(&format!("find {follower}/data/volumes -name marker -not -path '*/.kube-trash/*'"))
    };
    assert_ne!(find_marker().unwrap(), "");

    cluster.kubectl(follower, "delete pod/data pvc/data --wait=false").unwrap();
    eventually(|| ensure(find_marker()?.is_empty(), "the volume is not deleted".into()));
}

fn partitioned_leader_is_elected_again(cluster: &Cluster) {
    let leader = await_leader(cluster, "kube-controller-manager", &CONTROL_PLANES);
    let others = except(&CONTROL_PLANES, leader);

    progress(&format!("the leader {leader} is cut off"));
    cluster.machine(leader).unplug();
    cluster.await_writes(&others);
    for lease in LEASES {
        await_leader(cluster, lease, &others);
    }
    cluster.deploy(others[0], "partitioned", &except(&MACHINES, leader));
    cluster.machine(leader).plug_in();
    cluster.await_ready(leader);

    progress(&format!("{leader} is the only candidate"));
    for name in &others {
        cluster.kill(name);
    }
    for lease in LEASES {
        await_leader(cluster, lease, &[leader]);
    }
    cluster.deploy(leader, "elected-again", &[leader, "worker"]);

    for name in &others {
        cluster.start(name);
    }
    for name in &others {
        cluster.await_ready(name);
    }
}

fn empty_store_is_refused(cluster: &Cluster) {
    progress("a restart over an empty store is refused");
    cluster.kill("one");
    let flags = format!("--node-name one {} --etcd-prefix /empty", store_flags(TLS_DIR));
    assert_refused(cluster.cli("one", &flags), "does not hold this cluster");

    cluster.start("one");
    cluster.await_ready("one");
}

fn member_waits_for_etcd(cluster: &Cluster) {
    progress("two waits for etcd");
    cluster.kill("two");
    cluster.machine("two").unplug();
    cluster.start("two");

    // The outage outlasts a connection attempt to each member.
    sleep(Duration::from_secs(20));
    cluster.machine("two").plug_in();
    cluster.await_ready("two");
    cluster.await_writes(&CONTROL_PLANES);
}

/// Tries a join with the stock binary on the worker's machine, in a data directory of its own.
pub(crate) fn assert_join_refused(cluster: &Cluster, name: &str, arguments: &str, cause: &str) {
    progress(&format!("the join of {name:?} is refused"));
    let machine = cluster.machine("worker");
    assert_refused(
        machine.run(&format!("{BINARY} {arguments} --node-name {name} --data-dir $PWD/{name}")),
        cause,
    );
    assert!(cluster.machine("one").dir.join("data/pki/ca.key").exists());
    assert!(!machine.dir.join(name).join("pki/ca.key").exists());
}

fn assert_secret_readable(cluster: &Cluster) {
    for server in CONTROL_PLANES {
        let arguments = "get secret early -o 'go-template={{.data.value | base64decode}}'";
        assert_eq!(eventually(|| cluster.kubectl(server, arguments)), "plaintext");
    }
}

/// Returns the name of the key that encrypts the Secret in etcd.
fn secret_key_name(cluster: &Cluster) -> String {
    let stored = etcdctl(cluster, "one", "get /ha/registry/core/secrets/default/early").unwrap();
    let (_, rest) = stored.split_once("k8s:enc:secretbox:v1:").expect(&stored);
    rest.split(':').next().unwrap().to_owned()
}

fn await_leader(cluster: &Cluster, lease: &str, candidates: &[&'static str]) -> &'static str {
    eventually(|| {
        let holder =
            cluster.get(candidates[0], &format!("-n kube-system lease/{lease}"), ".spec.holderIdentity");
        candidates.iter().copied().find(|name| *name == holder).ok_or(format!("{holder:?} holds {lease}"))
    })
}

fn etcdctl(cluster: &Cluster, member: &str, arguments: &str) -> Output {
    cluster.network.run(&format!(
        "timeout 60 etcdctl --endpoints https://{}:2379 {CLIENT_TLS} {arguments}",
        address(member)
    ))
}

/// Returns a script that writes a CA, and the certificates of a client and of the members, into `tls`.
pub(crate) fn create_certificates(member_addresses: &[String]) -> String {
    format!("names=IP:{}{CREATE_CERTIFICATES}", member_addresses.join(",IP:"))
}

fn store_flags(tls_dir: &str) -> String {
    format!(
        "--store etcd={} --etcd-cafile {tls_dir}/ca.crt \
        --etcd-certfile {tls_dir}/client.crt --etcd-keyfile {tls_dir}/client.key",
        client_urls("https")
    )
}

pub(crate) fn client_urls(scheme: &str) -> String {
    CONTROL_PLANES.map(|name| format!("{scheme}://{}:2379", address(name))).join(",")
}

fn boot(machine: &Machine) {
    let tls_dir = if machine.name == "three" { OTHER_TLS_DIR } else { TLS_DIR };
    machine.run(&format!("cp -r ../tls {tls_dir}")).unwrap();

    let peer_tls = SERVER_TLS.replace("--", "--peer-");
    start_member(machine, "https", &format!("{SERVER_TLS} {peer_tls}"));
}

/// Starts the machine's etcd member. The worker has none.
pub(crate) fn start_member(machine: &Machine, scheme: &str, flags: &str) {
    let name = machine.name;
    if name == "worker" {
        return;
    }

    let host = format!("{scheme}://{}", address(name));
    let peers = CONTROL_PLANES.map(|peer| format!("{peer}={scheme}://{}:2380", address(peer))).join(",");
    let command = format!(
        "etcd --name {name} --data-dir etcd --pre-vote --initial-cluster {peers} {flags} \
        --listen-client-urls {host}:2379 --advertise-client-urls {host}:2379 \
        --listen-peer-urls {host}:2380 --initial-advertise-peer-urls {host}:2380"
    );
    machine.spawn("etcd", &command);
}
