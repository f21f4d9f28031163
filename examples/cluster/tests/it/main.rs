//! Whole clusters in one thread.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]

mod addons;
mod backends;
mod faults;
mod history;
mod operator;
mod pods;
mod webhooks;

use kube_cluster::TestCluster;

/// A pod `p` whose container `c` has these further fields.
fn pod(container: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: app, {container}}}], {spec}}}}}"
    )
}

fn deployment(name: &str, replicas: usize) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}}}, spec: {{replicas: {replicas},
          selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}},
          spec: {{containers: [{{name: c, image: app, readinessProbe: {{httpGet: {{port: 80}}}}}}]}}}}}}}}"
    )
}

async fn started() -> TestCluster {
    TestCluster::builder().start().await.unwrap()
}
