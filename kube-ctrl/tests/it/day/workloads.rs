//! Manifests for the simulation's workloads.

use serde_json::{Value, json};

fn selector(name: &str) -> Value {
    json!({"matchLabels": {"app": name}})
}

fn template(name: &str, restart: &str) -> Value {
    let container = json!({"name": "c", "image": image(1)});
    json!({"metadata": {"labels": {"app": name}}, "spec": {"restartPolicy": restart, "containers": [container]}})
}

/// Returns the container image for a version.
pub(super) fn image(version: u32) -> String {
    format!("registry.example.com/demo:{version}")
}

/// Returns a patch that updates the container image to a version.
pub(super) fn update(version: u32) -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": image(version)}]}}}})
}

pub(super) fn deployment(name: &str, replicas: usize) -> Value {
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let spec = json!({"replicas": replicas, "selector": selector(name), "template": template(name, "Always"),
        "strategy": strategy, "revisionHistoryLimit": 2});
    json!({"metadata": {"name": name}, "spec": spec})
}

pub(super) fn stateful_set(name: &str, replicas: usize) -> Value {
    let spec = json!({"replicas": replicas, "selector": selector(name), "template": template(name, "Always"),
        "serviceName": name, "revisionHistoryLimit": 2});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Returns a PodDisruptionBudget with `maxUnavailable: 1`.
pub(super) fn budget(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"maxUnavailable": 1, "selector": selector(name)}})
}

pub(super) fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}})
}

/// Returns a CronJob that runs every six hours, starting at `hour` and `minute`.
pub(super) fn cron_job(name: &str, hour: u32, minute: u32) -> Value {
    let job = json!({"spec": {"template": template(name, "Never")}});
    let spec = json!({"schedule": format!("{minute} {hour}-23/6 * * *"), "jobTemplate": job,
        "successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 1});
    json!({"metadata": {"name": name}, "spec": spec})
}
