//! Rollouts of settings and binaries. Each machine runs the binary that is installed in its own directory.

use serde_json::json;
use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster, IMAGE};
use crate::network::{CONTROL_PLANES, MACHINES, address, except};
use crate::shell::{Output, assert_refused, ensure, eventually, progress};

const THRESHOLD: &str = "nodefs.available<20Mi";
/// Passes the checks, and puts any node under pressure.
const HARMFUL_THRESHOLD: &str = "nodefs.available<20Mi,pid.available<99.99999%";
const SMALL_CLUSTER: [&str; 3] = ["one", "two", "worker"];

/// `broken` passes the checks, and fails as a machine.
const BAD_BINARIES: &str = r#"
cat >broken <<SCRIPT
#!/bin/sh
case \$1 in --version | config | upgrade) exec $PWD/first "\$@" ;; esac
exit 1
SCRIPT
printf '#!/bin/sh\nexit 1\n' >unusable
chmod +x broken unusable
"#;

#[test]
#[ignore = "takes minutes: .ci/long rollout"]
fn upgrade_survives_killed_command_and_stops_at_broken_binary() {
    let Some(cluster) = first_machine() else { return };
    for name in ["two", "three"] {
        join(&cluster, name, "--control-plane");
    }
    join_worker(&cluster, "worker");
    let workload = start_workload(&cluster, &MACHINES);

    cluster.network.run("cp first second").unwrap();
    install(&cluster, "second", &CONTROL_PLANES);
    install(&cluster, "unusable", &["worker"]);
    assert_refused(cluster.cli("one", "upgrade"), "worker/cluster does not run");
    install(&cluster, "second", &["worker"]);
    assert!(cluster.cli("one", "upgrade --dry-run").unwrap().contains("5. restart worker"));
    assert_running(&cluster, "first", &MACHINES);

    for step in
        ["checking", "taking a backup", "changing one", "changing three", "changing two", "changing worker"]
    {
        kill_upgrade_at(&cluster, step);
    }
    cluster.cli("one", "upgrade").unwrap();
    assert_running(&cluster, "second", &MACHINES);
    await_status(&cluster, "two", ": complete");

    progress("a broken binary");
    install(&cluster, "broken", &MACHINES);
    let stopped = cluster.cli("one", "upgrade --timeout 20s");
    assert_refused(stopped.clone(), "node one did not return");
    assert_refused(stopped, "To go back");
    assert_running(&cluster, "second", &except(&MACHINES, "one"));

    install(&cluster, "second", &MACHINES);
    cluster.start("one");
    cluster.await_ready("one");
    cluster.await_writes(&CONTROL_PLANES);
    cluster.assert_no_write_lost(&CONTROL_PLANES);
    assert_eq!(containers(&cluster, &MACHINES), workload);
}

#[test]
#[ignore = "takes minutes: .ci/long rollout"]
fn setting_repairs_cluster_and_bad_one_stops_at_first_machine() {
    let Some(cluster) = first_machine() else { return };
    restart_first(&cluster, HARMFUL_THRESHOLD, "");
    join_worker(&cluster, "two");
    join_worker(&cluster, "worker");
    await_status(&cluster, "worker", "PIDPressure");

    progress("a repair, while another binary is installed");
    install(&cluster, "unusable", &["worker"]);
    restart_first(&cluster, THRESHOLD, "");
    cluster.cli("one", "rollout").unwrap();
    assert_running(&cluster, "first", &SMALL_CLUSTER);
    let workload = start_workload(&cluster, &SMALL_CLUSTER);

    progress("values that fail the checks");
    let typo = "memory.available<900Ti";
    assert_refused(cluster.cli("one", &format!("config validate --eviction-hard '{typo}'")), "left for pods");
    restart_first(&cluster, typo, "");
    await_status(&cluster, "one", "SettingsRejected");

    let taken = format!("--virtual-ip {}", address("worker"));
    assert_refused(dry_run(&cluster, &taken), "an address of node worker");
    restart_first(&cluster, THRESHOLD, &taken);
    assert_refused(cluster.cli("one", "rollout"), "an address of node worker");
    assert_eq!(containers(&cluster, &SMALL_CLUSTER), workload);

    progress("a value that harms the first machine");
    restart_first(&cluster, HARMFUL_THRESHOLD, "");
    assert_refused(cluster.cli("one", "rollout"), "node one: the node has PIDPressure");
    restart_first(&cluster, HARMFUL_THRESHOLD, "");
    await_status(&cluster, "one", "SettingsRejected");

    let stored = cluster.get("one", "-n kube-system configmap kubelet-config", ".data");
    for config in [kubelet_config(&cluster, "one"), stored] {
        assert!(config.contains("nodefs.available") && !config.contains("99.99999"), "{config}");
    }
    assert_eq!(count_in_log(&cluster, "two", "settings have changed"), 1);
    assert_eq!(containers(&cluster, &SMALL_CLUSTER[1..]), workload[1..]);
    cluster.assert_no_write_lost(&["one"]);
}

#[test]
#[ignore = "takes minutes: .ci/long rollout"]
fn cut_off_machine_reverts_pod_network_by_itself() {
    let Some(cluster) = first_machine() else { return };
    join_worker(&cluster, "worker");
    assert!(dry_run(&cluster, "--pod-network vxlan").unwrap().contains("restart one, worker with"));

    restart_first(&cluster, THRESHOLD, "--pod-network vxlan");
    await_log(&cluster, "worker", "routes to other machines: vxlan", 1);
    cluster.machine("worker").unplug();

    // The trial's two minutes begin once the start has ended, which takes 40 s without a network.
    await_log(&cluster, "worker", "This machine is the node", 2);
    await_log(&cluster, "worker", "reverting --pod-network", 1);
    await_status(&cluster, "one", "SettingsRejected");

    progress("the worker returns");
    cluster.machine("worker").plug_in();
    cluster.await_ready("worker");
    cluster.cli("one", "rollout --retry").unwrap();
    await_log(&cluster, "worker", "routes to other machines: vxlan", 2);
    eventually(|| cluster.cli("one", "status"));
}

#[test]
#[ignore = "takes minutes: .ci/long rollout"]
fn value_corrected_during_its_rollout_reaches_all_machines() {
    let Some(cluster) = first_machine() else { return };
    join_worker(&cluster, "worker");

    restart_first(&cluster, THRESHOLD, "--system-reserved cpu=111m");
    restart_first(&cluster, THRESHOLD, "--system-reserved cpu=123m");
    cluster.cli("one", "rollout").unwrap();
    assert!(kubelet_config(&cluster, "worker").contains("123m"));
}

fn first_machine() -> Option<Cluster> {
    if !require_root() || !require_programs(&["kubectl", "curl"]) {
        return None;
    }

    let backend = Backend {
        program: "./cluster".into(),
        flags: String::new(),
        prepare: BAD_BINARIES.into(),
        boot: |_| {},
    };
    let mut cluster = Cluster::new(backend);
    cluster.network.run(&format!("cp {BINARY} first")).unwrap();
    install(&cluster, "first", &MACHINES);
    cluster.init();
    Some(cluster)
}

fn install(cluster: &Cluster, binary: &str, machines: &[&str]) {
    for name in machines {
        cluster.network.run(&format!("ln -f {binary} {name}/cluster")).unwrap();
    }
}

#[track_caller]
fn assert_running(cluster: &Cluster, binary: &str, machines: &[&str]) {
    for name in machines {
        let same_file = cluster.machine(name).run(&format!("test /proc/$(<cluster.pid)/exe -ef ../{binary}"));
        assert!(same_file.is_ok(), "{name} does not run {binary}");
    }
}

/// Starts a machine, and waits for the end of its start.
fn start(cluster: &Cluster, name: &str, arguments: &str) {
    let starts = count_in_log(cluster, name, "Ctrl-C");
    let script =
        format!("echo $$ >cluster.pid; exec ./cluster {arguments} --node-name {name} --data-dir $PWD/data");
    cluster.machine(name).spawn("cluster", &script);
    await_log(cluster, name, "Ctrl-C", starts + 1);
}

fn join_worker(cluster: &Cluster, name: &str) {
    join(cluster, name, "");
}

fn join(cluster: &Cluster, name: &str, token_flags: &str) {
    start(cluster, name, &cluster.join_arguments(token_flags));
    eventually(|| cluster.kubectl("one", &format!("get node {name} -o yaml | grep cluster.local/rollout")));
}

fn first_flags(threshold: &str, flags: &str) -> String {
    format!("--no-demo --image-gc-high-threshold 100 --eviction-hard '{threshold}' {flags}")
}

fn restart_first(cluster: &Cluster, threshold: &str, flags: &str) {
    cluster.kill("one");
    start(cluster, "one", &first_flags(threshold, flags));
}

fn dry_run(cluster: &Cluster, flags: &str) -> Output {
    cluster.cli("one", &format!("rollout --dry-run -- {}", first_flags(THRESHOLD, flags)))
}

/// Runs `cluster upgrade`, and kills it once it has printed `step`. A slow command may find the upgrade complete.
fn kill_upgrade_at(cluster: &Cluster, step: &str) {
    progress(&format!("killing the command at: {step}"));
    let script = format!(
        "coproc {{ exec ./cluster upgrade --data-dir $PWD/data; }}
        if grep -m 1 '{step}' <&$COPROC; then kill -KILL $!; else wait $!; fi"
    );
    let machine = cluster.machine("one");
    machine.spawn("upgrade", &script);
    assert_eq!(machine.wait_without_timeout("upgrade"), 0);
}

fn start_workload(cluster: &Cluster, machines: &[&str]) -> Vec<String> {
    let labels = json!({"app": "web"});
    let spec = json!({"containers": [{"name": "main", "image": IMAGE, "imagePullPolicy": "Never"}]});
    let daemon_set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}});

    cluster.apply("one", &daemon_set);
    containers(cluster, machines)
}

/// Returns the PID of the workload on each machine.
fn containers(cluster: &Cluster, machines: &[&str]) -> Vec<String> {
    machines.iter().map(|name| eventually(|| cluster.machine(name).run("pgrep -x demo"))).collect()
}

fn kubelet_config(cluster: &Cluster, name: &str) -> String {
    eventually(|| cluster.kubectl("one", &format!("get --raw /api/v1/nodes/{name}/proxy/configz")))
}

#[track_caller]
fn await_status(cluster: &Cluster, name: &str, text: &str) {
    eventually(|| {
        let (Ok(status) | Err(status)) = cluster.cli(name, "status");
        ensure(status.contains(text), status)
    });
}

fn count_in_log(cluster: &Cluster, name: &str, text: &str) -> usize {
    std::fs::read_to_string(cluster.machine(name).dir.join("cluster.log"))
        .unwrap_or_default()
        .matches(text)
        .count()
}

#[track_caller]
fn await_log(cluster: &Cluster, name: &str, text: &str, count: usize) {
    eventually(|| {
        ensure(count_in_log(cluster, name, text) >= count, format!("{name} has not logged {text:?}"))
    });
}
