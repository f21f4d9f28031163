//! Integration tests that run complete clusters on a single thread.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]

mod addons;
mod backends;
mod custom_controllers;
mod determinism;
mod explore;
mod explore_controllers;
mod faults;
mod history;
mod lag;
mod layers;
mod lifecycle;
mod network_policies;
mod nodes;
mod operator;
mod pods;
mod refused_writes;
mod request_limits;
mod scheduler;
mod scripts;
mod untyped;
mod webhooks;

use kube_cluster::TestCluster;

/// Scales the Deployment `web` to an average of 100 millicores.
const HPA: &str = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, spec: {
    maxReplicas: 4, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web},
    metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 100m}}}]}}";

/// Returns the manifest of a pod `p` with one container `c`, with extra container and pod spec fields.
fn pod_manifest(container: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: app, {container}}}], {spec}}}}}"
    )
}

fn deployment_manifest(name: &str, replicas: usize) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}}}, spec: {{replicas: {replicas},
          selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}},
          spec: {{containers: [{{name: c, image: app, readinessProbe: {{httpGet: {{port: 80}}}}}}]}}}}}}}}"
    )
}

/// Returns the manifest of a Job `job` with the image `task`, with extra spec fields.
fn job_manifest(spec: &str) -> String {
    format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: job}}, spec: {{{spec},
          template: {{spec: {{restartPolicy: Never, containers: [{{name: c, image: task}}]}}}}}}}}"
    )
}

fn config_map(name: &str) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}")
}

async fn start_cluster() -> TestCluster {
    TestCluster::builder().start().await.unwrap()
}
