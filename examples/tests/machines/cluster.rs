//! The steps that are the same over every backend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::machine::Machine;
use super::network::{CONTROL_PLANES, MACHINES, Network, address, except};
use super::shell::{Output, ensure, eventually, progress, shell};
use super::writer::Writer;

/// A shell word for the binary under test. `.ci/long` sets the variable to the release build.
pub(crate) const BINARY: &str = concat!("${CLUSTER_BINARY:-", env!("CARGO_BIN_EXE_cluster"), "}");
pub(crate) const IMAGE: &str = "localhost/demo:latest";

/// Thresholds for a host whose disk is nearly full.
pub(crate) const DISK_FLAGS: &str = "--eviction-hard 'nodefs.available<20Mi' --image-gc-high-threshold 100";

pub(crate) struct Backend {
    /// The program of the control plane nodes. The worker runs the stock binary.
    pub(crate) program: String,
    /// The flags of the first machine.
    pub(crate) flags: String,
    /// A script that runs once, in the parent of the machines' directories.
    pub(crate) prepare: String,
    /// Starts a machine's servers after it is powered on.
    pub(crate) boot: fn(&Machine),
}

pub(crate) struct Cluster {
    backend: Backend,
    writers: BTreeMap<&'static str, Writer>,
    machines: BTreeMap<&'static str, Machine>,
    pub(crate) network: Arc<Network>,
}

impl Cluster {
    /// Boots all machines, without starting their nodes.
    pub(crate) fn new(backend: Backend) -> Self {
        let network = Arc::new(Network::new());
        shell(&format!("cd {}\n{}", network.dir(), backend.prepare)).unwrap();

        let mut cluster = Self { backend, writers: BTreeMap::new(), machines: BTreeMap::new(), network };
        for name in MACHINES {
            cluster.power_on(name);
        }
        cluster
    }

    /// Starts the first node and the writers.
    pub(crate) fn init(&mut self) {
        self.start("one");
        self.await_node("one", || self.network.run("cp one/data/admin.kubeconfig one/data/pki/ca.crt ."));
        self.await_ready("one");

        for arguments in [
            "create serviceaccount writer",
            "create rolebinding writer --clusterrole cluster-admin --serviceaccount default:writer",
            "create token writer --duration 2h >token",
        ] {
            self.kubectl("one", arguments).unwrap();
        }
        self.writers = CONTROL_PLANES.map(|name| (name, Writer::start(self.network.clone(), name))).into();
        self.await_writes(&["one"]);
    }

    /// Returns the printed join command without the program's name.
    pub(crate) fn join_arguments(&self, flags: &str) -> String {
        join_arguments(&self.cli("one", &format!("token create --print-join-command {flags}")).unwrap())
    }

    pub(crate) fn join(&self, name: &str, flags: &str) {
        progress(&format!("{name} joins"));
        let join = self.join_arguments(if name == "worker" { "" } else { "--control-plane" });
        self.spawn_node(name, &format!("{join} --node-name {name} {flags}"));
        self.await_ready(name);
    }

    /// Starts a node. One that has joined must remember its flags.
    pub(crate) fn start(&self, name: &str) {
        progress(&format!("{name} starts"));
        let first = format!("--node-name one --no-demo {DISK_FLAGS} {}", self.backend.flags);
        self.spawn_node(name, if name == "one" { &first } else { "join" });
    }

    /// Kills a node's process. The machine's other servers keep running.
    pub(crate) fn kill(&self, name: &str) {
        self.machine(name).run("kill -KILL $(<cluster.pid)").unwrap();
        self.machine(name).wait("cluster");
    }

    pub(crate) fn cut_power_of_each_machine(&mut self) {
        self.deploy("one", "before", &MACHINES);

        for name in MACHINES {
            progress(&format!("{name} loses power"));
            assert_eq!(self.machine(name).exit_code("cluster"), None, "{name} has exited");
            self.machines.remove(name);

            let servers = except(&CONTROL_PLANES, name);
            self.await_writes(&servers);
            self.deploy(servers[0], &format!("without-{name}"), &except(&MACHINES, name));

            self.power_on(name);
            self.start(name);
            self.await_ready(name);
            self.await_writes(&CONTROL_PLANES);
            self.deploy(servers[0], &format!("with-{name}"), &[name]);
        }

        self.assert_no_write_lost(&CONTROL_PLANES);
        for name in CONTROL_PLANES {
            let status = eventually(|| self.cli(name, "status"));
            assert!(MACHINES.iter().all(|name| status.contains(name)), "{status}");
        }
    }

    pub(crate) fn leave(&self, name: &str) {
        progress(&format!("{name} leaves"));
        self.cli(name, "leave").unwrap();
        assert!(!self.machine(name).dir.join("data/pki/ca.key").exists());

        let servers = except(&CONTROL_PLANES, name);
        let remaining = except(&MACHINES, name);
        self.await_writes(&servers);
        self.deploy(servers[0], "after", &remaining);
        self.assert_no_write_lost(&servers);

        let nodes = self.get(servers[0], "nodes", ".items[*].metadata.name");
        assert_eq!(BTreeSet::from_iter(nodes.split(' ')), BTreeSet::from_iter(remaining));
    }

    /// Creates a Deployment, waits until it has a ready pod on each of `nodes`, and deletes it.
    pub(crate) fn deploy(&self, server: &str, name: &str, nodes: &[&str]) {
        // A dead node counts as Ready for a while, so the scheduler has to be kept from it.
        let hostname = "kubernetes.io/hostname";
        let required = "requiredDuringSchedulingIgnoredDuringExecution";
        let selector = json!({"matchLabels": {"app": name}});
        let on_nodes = json!({"matchExpressions": [{"key": hostname, "operator": "In", "values": nodes}]});
        let pod = json!({"metadata": {"labels": {"app": name}}, "spec": {
            "containers": [{"name": "main", "image": IMAGE, "imagePullPolicy": "Never"}],
            "terminationGracePeriodSeconds": 1,
            "affinity": {
                "nodeAffinity": {required: {"nodeSelectorTerms": [on_nodes]}},
                "podAntiAffinity": {required: [{"topologyKey": hostname, "labelSelector": selector}]},
            },
        }});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"replicas": nodes.len(), "selector": selector, "template": pod}});
        self.apply(server, &deployment);

        eventually(|| {
            let pods = self.kubectl(server, &format!("get pods -l app={name} -o wide"))?;
            ensure(pods.matches(" 1/1 ").count() == nodes.len(), format!("the pods of {name}:\n{pods}"))
        });
        progress(&format!("new pods run on {nodes:?}"));
        eventually(|| self.kubectl(server, &format!("delete deployment {name} --ignore-not-found")));
    }

    pub(crate) fn await_ready(&self, name: &str) {
        let server = if name == "worker" { "one" } else { name };
        self.await_node(name, || {
            self.kubectl(server, "get --raw /readyz")?;
            self.kubectl(server, &format!("wait node/{name} --for condition=Ready --timeout 5s"))
        });
    }

    pub(crate) fn await_writes(&self, servers: &[&str]) {
        for server in servers {
            self.writers[server].await_writes();
        }
        progress(&format!("writes succeed on {servers:?}"));
    }

    pub(crate) fn assert_no_static_pods(&self) {
        // In-process components have mirror pods too, so only the manifests tell them apart.
        for name in CONTROL_PLANES {
            assert!(!self.machine(name).dir.join("data/manifests/kube-apiserver.yaml").exists(), "{name}");
        }
        assert_eq!(self.get("one", "pods -A -l component=etcd", ".items[*].metadata.name"), "");
    }

    pub(crate) fn machine(&self, name: &str) -> &Machine {
        &self.machines[name]
    }

    /// Runs the machine's program on its data directory, to the end.
    pub(crate) fn cli(&self, name: &str, arguments: &str) -> Output {
        self.machine(name).run(&self.command_line(name, arguments))
    }

    pub(crate) fn kubectl(&self, server: &str, arguments: &str) -> Output {
        self.network.run(&format!(
            "env NO_PROXY='*' timeout 30 kubectl --kubeconfig admin.kubeconfig --cache-dir cache \
            --server https://{}:6443 {arguments}",
            address(server)
        ))
    }

    #[track_caller]
    pub(crate) fn get(&self, server: &str, objects: &str, path: &str) -> String {
        eventually(|| self.kubectl(server, &format!("get {objects} -o 'jsonpath={{{path}}}'")))
    }

    pub(crate) fn apply(&self, server: &str, object: &Value) {
        eventually(|| {
            self.kubectl(server, &format!("apply --server-side --validate=false -f - <<<'{object}'"))
        });
    }

    pub(crate) fn assert_no_write_lost(&self, servers: &[&str]) {
        let acknowledged: Vec<_> = self.writers.values().flat_map(Writer::acknowledged).collect();

        for server in servers {
            let values = self.get(server, "configmaps", ".items[*].data.value");
            let stored: BTreeSet<_> = values.split(' ').collect();
            let lost: Vec<_> = acknowledged.iter().filter(|name| !stored.contains(name.as_str())).collect();
            assert!(lost.is_empty(), "{server} has lost {lost:?}");
        }
        progress(&format!("all {} acknowledged writes are on {servers:?}", acknowledged.len()));
    }

    pub(crate) fn power_off(&mut self, name: &str) {
        self.machines.remove(name);
    }

    pub(crate) fn power_on(&mut self, name: &'static str) {
        let machine = Machine::power_on(&self.network, name);
        (self.backend.boot)(&machine);
        self.machines.insert(name, machine);
    }

    fn spawn_node(&self, name: &str, arguments: &str) {
        let script = format!("echo $$ >cluster.pid; exec {}", self.command_line(name, arguments));
        self.machine(name).spawn("cluster", &script);
    }

    /// Repeats `attempt` until it succeeds, and fails at once if the node's process exits.
    fn await_node(&self, name: &str, attempt: impl Fn() -> Output) {
        eventually(|| {
            assert_eq!(self.machine(name).exit_code("cluster"), None, "{name} has exited");
            attempt()
        });
    }

    fn command_line(&self, name: &str, arguments: &str) -> String {
        let program = if name == "worker" { BINARY } else { &self.backend.program };
        format!("{program} {arguments} --data-dir $PWD/data")
    }
}

/// Returns the join command in the output of `token create`, without the program's name.
pub(crate) fn join_arguments(output: &str) -> String {
    let line = output.lines().find(|line| line.contains(" --token ")).unwrap();
    format!("join {}", line.split_once(" join ").unwrap().1)
}
