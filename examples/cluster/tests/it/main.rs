//! Integration tests that run complete clusters on a single thread.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]

mod addons;
mod backends;
mod faults;
mod history;
mod operator;
mod pods;
mod webhooks;

use kube_cluster::TestCluster;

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

async fn start_cluster() -> TestCluster {
    TestCluster::builder().start().await.unwrap()
}
