//! An install from the files of `cluster prepare`, in which the first machine starts last.

use std::fs;

use serde_json::json;
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster};
use crate::network::{MACHINES, address};
use crate::shell::{assert_refused, ensure, eventually, progress};

#[test]
#[ignore = "takes minutes: .ci/long unattended"]
fn machines_start_in_any_order() {
    if !require_root() || !require_programs(&["kubectl"]) {
        return;
    }
    let cluster = Cluster::new(Backend {
        program: BINARY.to_owned(),
        flags: String::new(),
        prepare: String::new(),
        boot: |_| {},
    });
    let prepare = format!("{BINARY} prepare files --address {} --control-plane", address("one"));
    cluster.network.run(&prepare).unwrap();

    start_waiting(&cluster, "worker", "worker", "kubelet-arg: [cloud-provider=external]");
    start_waiting(&cluster, "two", "control-plane", "");
    start_waiting(&cluster, "three", "control-plane", "");

    start_first(&cluster);
    for name in MACHINES {
        cluster.await_ready(name);
        progress(&format!("{name} is ready"));
    }

    assert_cloud_provider_initializes_worker(&cluster);
    assert_worker_token_yields_no_keys(&cluster);
    assert_deleted_token_stays_deleted(&cluster);
}

fn start_waiting(cluster: &Cluster, name: &str, role: &str, setting: &str) {
    let machine = cluster.machine(name);
    let install =
        format!("cp -rT ../files/{role} data; echo 'node-name: {name}\n{setting}' >>data/config.yaml");
    machine.run(&install).unwrap();
    assert_refused(cluster.cli(name, ""), "address is a flag of `cluster join`");

    cluster.start(name);
    eventually(|| machine.run("grep 'waiting for the cluster' cluster.log"));
    assert!(!machine.dir.join("data/pki").exists());
}

/// Copies the first machine's files, starts it, and waits until it has processed the tokens.
fn start_first(cluster: &Cluster) {
    let machine = cluster.machine("one");
    machine.run("cp -rT ../files/first data").unwrap();
    cluster.start("one");

    eventually(|| {
        assert_eq!(machine.exit_code("cluster"), None);
        machine.run("test ! -e data/pki/prepared-tokens.json; cp data/admin.kubeconfig ..")
    });
}

fn assert_cloud_provider_initializes_worker(cluster: &Cluster) {
    let ip = address("worker");
    let get = |path| cluster.get("one", "node worker", path);
    assert!(get(".spec.taints").contains("node.cloudprovider.kubernetes.io/uninitialized"));
    assert_eq!(get(r".metadata.annotations.alpha\.kubernetes\.io/provided-node-ip"), ip);

    // The kubelet corrects the system's name, which shows that it has seen the addresses.
    let addresses =
        json!([{"type": "InternalIP", "address": ip}, {"type": "Hostname", "address": "worker.cloud"}]);
    let patch = json!({"status": {"addresses": addresses, "nodeInfo": {"operatingSystem": "other"}}});
    let command = format!("patch node worker --subresource status --type merge -p '{patch}'");
    eventually(|| cluster.kubectl("one", &command));

    eventually(|| ensure(get(".status.nodeInfo.operatingSystem") == "linux", "no status update".into()));
    assert_eq!(get(".status.addresses[*].address"), format!("{ip} worker.cloud"));
}

fn assert_worker_token_yields_no_keys(cluster: &Cluster) {
    let join = format!(
        "{BINARY} join --config files/worker/config.yaml --data-dir other --node-name other --dry-run"
    );
    let zeros = "0".repeat(64);

    assert!(cluster.machine("two").dir.join("data/pki/ca.key").exists());
    assert!(!cluster.machine("worker").dir.join("data/pki/ca.key").exists());
    assert_refused(cluster.network.run(&format!("{join} --ca-hash sha256:{zeros}")), "CA has the hash");
    assert_refused(
        cluster.network.run(&format!("{join} --control-plane --certificate-key {zeros}")),
        "does not decrypt",
    );
}

fn assert_deleted_token_stays_deleted(cluster: &Cluster) {
    let config = fs::read_to_string(cluster.machine("worker").dir.join("data/config.yaml")).unwrap();
    let token = config.lines().find_map(|line| line.strip_prefix("token: ")).unwrap();
    assert!(cluster.cli("one", "token list").unwrap().contains(token));
    cluster.cli("one", &format!("token delete {token}")).unwrap();

    cluster.kill("one");
    start_first(cluster);
    let tokens = eventually(|| cluster.cli("one", "token list"));
    assert!(tokens.contains("prepared for control plane nodes") && !tokens.contains(token), "{tokens}");

    // A joined machine needs its token no more.
    cluster.kill("worker");
    cluster.machine("worker").run("mv cluster.log earlier.log").unwrap();
    cluster.start("worker");
    eventually(|| cluster.machine("worker").run("grep 'This machine is the node worker' cluster.log"));
}
