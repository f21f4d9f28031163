//! Upgrades from the previous release and goes back, in the three ways that `docs/operating/upgrading.md` describes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::BINARY;
use crate::guide::Guide;
use crate::host::{as_root, assert_service_runs, boot_server, server_lan};
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, MACHINES, Network};
use crate::shell::{assert_contains, assert_refused, eventually, progress};
use crate::writer::Writer;

const PAGE: &str = "operating/upgrading.md";

/// One pod on each machine, behind an Ingress.
const WORKLOAD: &str = "kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: localhost/demo}]}
YAML
kubectl create service clusterip web --tcp 80:8080
kubectl create ingress web --rule 'web.test/*=web:80'
kubectl rollout status daemonset/web --timeout 5m";

const WRITER_CREDENTIALS: &str = "kubectl create serviceaccount writer
kubectl create rolebinding writer --clusterrole edit --serviceaccount default:writer
kubectl create token writer --duration 2h >token";

const CONTAINERS: &str = "kubectl get pods -l app=web -o 'jsonpath={..containerID} {..restartCount}'";

#[test]
#[ignore = "takes minutes: .ci/long rollback"]
fn upgrade_under_load_and_back_keeps_writes_and_containers() {
    let Some(network) = server_lan(&["curl"]) else { return };
    let cluster = LoadedCluster::start(&network);
    let guide = Guide::excerpt(PAGE);

    upgrade(&guide, &cluster.machines, "newer");
    cluster.assert_intact("newer");

    for machine in &cluster.machines {
        as_root(machine, &format!("OLDER=older\n{}", guide.commands("Rolling back", 1))).unwrap();
    }
    cluster.assert_intact("older");

    upgrade(&guide, &cluster.machines, "newer");
    cluster.assert_intact("newer");

    upgrade(&guide, &cluster.machines, "older");
    cluster.assert_intact("older");
}

#[test]
#[ignore = "takes minutes: .ci/long rollback"]
fn restore_undoes_raised_version_and_later_writes() {
    let Some(network) = server_lan(&["curl"]) else { return };
    let machines = [boot(&network, "one")];
    let machine = &machines[0];
    let guide = Guide::excerpt(PAGE);

    as_root(machine, "./older service install --no-demo --emulated-version 1.36").unwrap();
    upgrade(&guide, &machines, "newer");
    as_root(machine, "kubectl create configmap earlier").unwrap();

    let raised = as_root(machine, guide.commands("Raise the emulated version", 1)).unwrap();
    assert_contains(&raised, &["Server Version: v1.37"]);
    as_root(machine, "kubectl create configmap later").unwrap();

    let variables = "OLDER=older BACKUP=$(cluster backup --list | grep manual- | sort | tail -n 1)";
    as_root(machine, &format!("{variables}\n{}", guide.commands("Rolling back with a restore", 1))).unwrap();

    assert_service_runs(machine, "older");
    assert_contains(&as_root(machine, "kubectl version").unwrap(), &["Server Version: v1.36"]);
    as_root(machine, "kubectl get configmap earlier").unwrap();
    assert_refused(as_root(machine, "kubectl get configmap later"), "NotFound");
}

/// Three control plane nodes and a worker, with a workload and a writer on each API server.
struct LoadedCluster {
    writers: [Writer; 3],
    machines: [Machine; 4],
    containers: String,
}

impl LoadedCluster {
    fn start(network: &Arc<Network>) -> Self {
        let machines = MACHINES.map(|name| boot(network, name));
        let first = &machines[0];

        as_root(first, "./older prepare lab --address 192.0.2.10 --control-plane --ttl 2h").unwrap();
        for (machine, role) in machines.iter().zip(["first", "control-plane", "control-plane", "worker"]) {
            machine.run(&format!("cp -rT ../one/home/lab/{role} /var/lib/kube")).unwrap();
            as_root(machine, "./older service install").unwrap();
        }
        eventually(|| as_root(first, "kubectl get node worker && cluster status | grep 'tolerance *1'"));

        as_root(first, WORKLOAD).unwrap();
        as_root(first, WRITER_CREDENTIALS).unwrap();
        first.run("cp home/token /var/lib/kube/pki/ca.crt ..").unwrap();

        let containers = as_root(first, CONTAINERS).unwrap();
        assert!(containers.ends_with(" 0 0 0 0"), "{containers}");

        let writers = CONTROL_PLANES.map(|name| Writer::start(network.clone(), name));
        Self { writers, machines, containers }
    }

    fn assert_intact(&self, binary: &str) {
        self.writers.iter().for_each(Writer::await_writes);
        let acknowledged = BTreeSet::from_iter(self.writers.iter().flat_map(Writer::acknowledged));

        for machine in &self.machines {
            assert_service_runs(machine, binary);
            eventually(|| as_root(machine, "curl -fsS -H 'Host: web.test' http://localhost/ | grep web-"));
        }

        for server in &self.machines[..CONTROL_PLANES.len()] {
            let values = as_root(server, "kubectl get configmaps -o 'jsonpath={..data.value}'").unwrap();
            let stored = BTreeSet::from_iter(values.split(' ').map(str::to_owned));
            assert_eq!(Vec::from_iter(acknowledged.difference(&stored)), [""; 0], "lost on {}", server.name);
            assert_eq!(as_root(server, CONTAINERS).unwrap(), self.containers);
        }
        progress(&format!("the {binary} binary has all {} acknowledged writes", acknowledged.len()));
    }
}

fn boot(network: &Arc<Network>, name: &'static str) -> Machine {
    let machine = boot_server(network, name);
    machine.run(&format!("cp {BINARY} home/newer; cp \"${{PREVIOUS_BINARY:?}}\" home/older")).unwrap();
    machine
}

fn upgrade(guide: &Guide, machines: &[Machine], binary: &str) {
    for machine in machines {
        as_root(machine, &format!("NEWER={binary}\n{}", guide.commands("Upgrade", 1))).unwrap();
    }
    as_root(&machines[0], guide.commands("Upgrade", 2)).unwrap();
}
