//! Pods that make the kubelet multiply data, or that take the machine's memory, PIDs or disk.

use fastrand::Rng;
use serde_json::{Value, json};

use super::{
    CLAIMS, CONFIG_MAPS, DEPLOYMENTS, Evidence, Mistake, PODS, claim, config_map, pod, pod_spec, workload,
};
use crate::tenant::action::{Action, SILENT_PORT};

const EVICTED: Evidence = Evidence::Kubectl("get events", "Evicted");

pub(super) const MISTAKES: &[Mistake] = &[
    Mistake {
        name: "doubling-variable",
        actions: doubling_variable,
        evidence: pods_show("CreateContainerConfigError"),
    },
    Mistake {
        name: "repeated-env-from",
        actions: repeated_env_from,
        evidence: pods_show("CreateContainerConfigError"),
    },
    Mistake {
        name: "repeated-key",
        actions: repeated_key,
        evidence: Evidence::Kubectl("get events", "FailedMount"),
    },
    Mistake { name: "many-containers", actions: many_containers, evidence: Evidence::Accepted },
    Mistake { name: "process-leak", actions: process_leak, evidence: Evidence::Accepted },
    Mistake { name: "memory-leak", actions: memory_leak, evidence: Evidence::Accepted },
    Mistake { name: "full-memory-volume", actions: full_memory_volume, evidence: Evidence::Accepted },
    Mistake { name: "busy-loops", actions: busy_loops, evidence: pods_show("Running") },
    Mistake { name: "full-claim", actions: full_claim, evidence: Evidence::Status("VolumesFillDisk") },
    Mistake { name: "full-empty-dir", actions: full_empty_dir, evidence: EVICTED },
    Mistake { name: "full-layer", actions: full_layer, evidence: EVICTED },
    Mistake { name: "many-files", actions: many_files, evidence: EVICTED },
    Mistake { name: "log-flood", actions: log_flood, evidence: Evidence::Accepted },
    Mistake {
        name: "endless-probes",
        actions: endless_probes,
        evidence: Evidence::Kubectl("get events", "Unhealthy"),
    },
    Mistake {
        name: "hanging-registry",
        actions: hanging_registry,
        evidence: Evidence::Kubectl("get events", "Pulling"),
    },
];

const fn pods_show(text: &'static str) -> Evidence {
    Evidence::Kubectl("get pods", text)
}

fn deploy(name: &str, replicas: usize, spec: &Value) -> Action {
    Action::create(DEPLOYMENTS, &workload(name, replicas, spec))
}

/// Returns the spec of a pod that runs a script with a volume at `/data`.
fn with_volume(script: &str, mut volume: Value) -> Value {
    volume["name"] = json!("data");
    let mut spec = pod_spec(script);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec["volumes"] = json!([volume]);
    spec
}

fn doubling_variable(rng: &mut Rng) -> Vec<Action> {
    let mut variables = vec![json!({"name": "A", "value": "$(A)$(A)"}); rng.usize(27..60)];
    variables[0] = json!({"name": "A", "value": "x"});
    let mut spec = pod_spec("sleep 9999");
    spec["containers"][0]["env"] = json!(variables);
    vec![deploy("doubling", rng.usize(1..20), &spec)]
}

fn repeated_env_from(rng: &mut Rng) -> Vec<Action> {
    let source = |n| json!({"prefix": format!("P{n}_"), "configMapRef": {"name": "variables"}});
    let mut spec = pod_spec("sleep 9999");
    spec["containers"][0]["envFrom"] = Value::from_iter((0..rng.usize(5000..10_000)).map(source));
    let create = Action::create(CONFIG_MAPS, &config_map(rng, "variables", 120_000));
    vec![create, deploy("env-from", rng.usize(1..5), &spec)]
}

fn repeated_key(rng: &mut Rng) -> Vec<Action> {
    let items = Value::from_iter(
        (0..rng.usize(1000..5000)).map(|n| json!({"key": "payload", "path": format!("{n}")})),
    );
    let spec = with_volume("sleep 9999", json!({"configMap": {"name": "files", "items": items}}));
    let create = Action::create(CONFIG_MAPS, &config_map(rng, "files", 900_000));
    vec![create, deploy("repeated-key", rng.usize(1..5), &spec)]
}

fn many_containers(rng: &mut Rng) -> Vec<Action> {
    let mut spec = pod_spec("sleep 9999");
    let mut containers = vec![spec["containers"][0].clone(); rng.usize(100..700)];
    for (number, container) in containers.iter_mut().enumerate() {
        container["name"] = json!(format!("c{number}"));
    }
    spec["containers"] = json!(containers);
    vec![Action::create(PODS, &pod("many-containers", &spec))]
}

fn process_leak(rng: &mut Rng) -> Vec<Action> {
    // A shell exits when it cannot fork, so the loop runs in a child.
    let script = "sh -c 'while :; do sleep 9999 & done'; exec sleep 9999";
    vec![deploy("process-leak", rng.usize(1..12), &pod_spec(script))]
}

fn memory_leak(rng: &mut Rng) -> Vec<Action> {
    vec![deploy("memory-leak", rng.usize(1..12), &pod_spec("exec tail /dev/zero"))]
}

/// The pages of a file in memory outlive the process that wrote them.
fn full_memory_volume(rng: &mut Rng) -> Vec<Action> {
    let script = "cat /dev/zero >>/data/file; exec sleep 9999";
    let spec = with_volume(script, json!({"emptyDir": {"medium": "Memory"}}));
    vec![deploy("memory-volume", rng.usize(1..12), &spec)]
}

fn busy_loops(rng: &mut Rng) -> Vec<Action> {
    vec![deploy("busy", rng.usize(4..30), &pod_spec("while :; do :; done"))]
}

fn full_claim(_: &mut Rng) -> Vec<Action> {
    let script = "while :; do cat /dev/zero >>/data/file; sleep 0.1; done";
    let spec = with_volume(script, json!({"persistentVolumeClaim": {"claimName": "small"}}));
    vec![Action::create(CLAIMS, &claim("small")), deploy("full-claim", 1, &spec)]
}

fn full_empty_dir(rng: &mut Rng) -> Vec<Action> {
    let script = "while :; do cat /dev/zero >>/data/file; sleep 0.1; done";
    vec![deploy("full-empty-dir", rng.usize(1..3), &with_volume(script, json!({"emptyDir": {}})))]
}

fn full_layer(rng: &mut Rng) -> Vec<Action> {
    vec![deploy(
        "full-layer",
        rng.usize(1..3),
        &pod_spec("while :; do cat /dev/zero >>/file; sleep 0.1; done"),
    )]
}

fn many_files(_: &mut Rng) -> Vec<Action> {
    let script = "cd /data; seq 1000000 | xargs touch 2>/dev/null; exec sleep 9999";
    vec![deploy("many-files", 1, &with_volume(script, json!({"emptyDir": {}})))]
}

fn log_flood(rng: &mut Rng) -> Vec<Action> {
    let script = rng.choice(["exec yes", "exec cat /dev/zero", "exec yes $(seq 1000)"]).unwrap();
    vec![deploy("log-flood", rng.usize(1..4), &pod_spec(script))]
}

fn endless_probes(rng: &mut Rng) -> Vec<Action> {
    let mut spec = pod_spec("sleep 9999");
    let command = rng.choice([["cat", "/dev/zero"], ["sleep", "9999"]]).unwrap();
    spec["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": command}, "periodSeconds": 1, "timeoutSeconds": 8});
    vec![deploy("probes", rng.usize(2..20), &spec)]
}

fn hanging_registry(rng: &mut Rng) -> Vec<Action> {
    let mut spec = pod_spec("sleep 9999");
    spec["containers"][0]["image"] = json!(format!("192.0.2.1:{SILENT_PORT}/image-{{n}}"));
    vec![Action::create_many(PODS, &pod("pulling-{n}", &spec), rng.usize(10..60))]
}
