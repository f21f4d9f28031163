//! Objects that make the controllers or the scheduler multiply work.

use fastrand::Rng;
use serde_json::{Value, json};

use super::{DEPLOYMENTS, Evidence, Mistake, PODS, claim, pod, pod_spec, random_text, workload};
use crate::tenant::action::Action;

const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/tenant/statefulsets";
const JOBS: &str = "/apis/batch/v1/namespaces/tenant/jobs";
const HUGE: usize = 2_000_000_000;
const HAS_PODS: Evidence =
    Evidence::Kubectl("get --raw '/api/v1/namespaces/tenant/pods?limit=1'", "\"containers\"");

pub(super) const MISTAKES: &[Mistake] = &[
    Mistake { name: "huge-deployment", actions: huge_deployment, evidence: HAS_PODS },
    Mistake { name: "huge-statefulset", actions: huge_stateful_set, evidence: HAS_PODS },
    Mistake { name: "huge-job", actions: huge_job, evidence: Evidence::Accepted },
    Mistake { name: "large-template", actions: large_template, evidence: HAS_PODS },
    Mistake { name: "dense-template", actions: dense_template, evidence: HAS_PODS },
    Mistake { name: "many-volumes", actions: many_volumes, evidence: HAS_PODS },
    Mistake { name: "many-affinity-terms", actions: many_affinity_terms, evidence: Evidence::Accepted },
    Mistake {
        name: "hooked-pods",
        actions: hooked_pods,
        evidence: Evidence::Kubectl("get events", "hook.example.com"),
    },
];

fn sleeper() -> Value {
    pod_spec("sleep 9999")
}

fn unschedulable() -> Value {
    let mut spec = sleeper();
    spec["nodeSelector"] = json!({"no": "such-node"});
    spec
}

fn huge_deployment(rng: &mut Rng) -> Vec<Action> {
    let replicas = rng.choice([100_000, HUGE]).unwrap();
    vec![Action::create(DEPLOYMENTS, &workload("huge", replicas, &sleeper()))]
}

fn huge_stateful_set(rng: &mut Rng) -> Vec<Action> {
    let mut set = workload("huge-set", HUGE, &unschedulable());
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    set["spec"]["volumeClaimTemplates"] =
        Value::from_iter((0..rng.usize(1..50)).map(|n| claim(&format!("c{n}"))));
    vec![Action::create(STATEFUL_SETS, &set)]
}

fn huge_job(rng: &mut Rng) -> Vec<Action> {
    let mut spec = pod_spec(rng.choice(["true", "false"]).unwrap());
    spec["restartPolicy"] = json!("Never");
    let job = json!({"metadata": {"name": "huge"}, "spec": {"template": {"spec": spec}, "backoffLimit": HUGE,
        "completions": 100_000, "parallelism": 100_000, "completionMode": rng.choice(["Indexed", "NonIndexed"])}});
    vec![Action::create(JOBS, &job)]
}

fn large_template(rng: &mut Rng) -> Vec<Action> {
    let bytes = rng.usize(100_000..900_000);
    let mut spec = unschedulable();
    spec["containers"][0]["args"] = json!([random_text(rng, bytes)]);
    vec![Action::create(DEPLOYMENTS, &workload("large-template", 5000, &spec))]
}

/// Tiny list items take far more memory once they are decoded.
fn dense_template(rng: &mut Rng) -> Vec<Action> {
    let mut spec = unschedulable();
    let variables = (0..rng.usize(2000..10_000)).map(|n| json!({"name": format!("V{n}")}));
    spec["containers"][0]["env"] = Value::from_iter(variables);
    vec![Action::create(DEPLOYMENTS, &workload("dense-template", 5000, &spec))]
}

/// A decoded volume has room for every kind of source.
fn many_volumes(rng: &mut Rng) -> Vec<Action> {
    let mut spec = unschedulable();
    spec["volumes"] = Value::from_iter((0..rng.usize(500..3000)).map(|n| json!({"name": format!("v{n}")})));
    vec![Action::create(DEPLOYMENTS, &workload("many-volumes", 5000, &spec))]
}

fn many_affinity_terms(rng: &mut Rng) -> Vec<Action> {
    let term = |n| json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"a": format!("{n}")}}});
    let terms = Value::from_iter((0..rng.usize(500..3000)).map(term));
    let mut spec = sleeper();
    spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
    vec![Action::create_many(PODS, &pod("affine-{n}", &spec), 40)]
}

/// The controllers wait for the tenant's webhook.
fn hooked_pods(rng: &mut Rng) -> Vec<Action> {
    let mut deployment = workload("hooked-{n}", 10, &sleeper());
    deployment["spec"]["template"]["metadata"]["labels"]["hook"] = json!("");
    vec![Action::create_many(DEPLOYMENTS, &deployment, rng.usize(20..200))]
}
