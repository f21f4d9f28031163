//! Benchmarks pod create, get, update, patch and delete with 16 clients.

use bytes::Bytes;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::client::Http1Connection;
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
const COUNT: usize = 3_200;
const CLIENTS: usize = 16;
const STEPS: [&str; 5] = ["create", "get", "update", "patch", "delete"];

pub(super) struct PodCrudWorkload;

impl Workload<ApiServerBinary> for PodCrudWorkload {
    type Ready = ApiServerProcess;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        let both = |step| {
            [
                (format!("{step}-pod"), OptimizationGoal::Maximize),
                (format!("{step}-pod-cpu-us"), OptimizationGoal::Minimize),
            ]
        };
        STEPS.into_iter().flat_map(both).collect()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<Self::Ready, Failure> {
        let server = ApiServerProcess::start(program).await?;
        create_service_account(&server).await?;
        Ok(server)
    }

    async fn sample(&self, server: &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        // Reconnects for each sample, because an API server closes connections that stay idle while the other
        // API server runs two samples.
        let mut connections = server.client.connect_many(CLIENTS).await?;
        let mut figures = Vec::new();
        let mut pods = vec![Bytes::new(); COUNT];
        for step in STEPS {
            let started = Instant::now();
            let cpu = server.cpu()?;
            let batches = connections.iter_mut().zip(pods.chunks_mut(COUNT / CLIENTS)).enumerate();
            let run_batch =
                async |(client, (connection, pods)): (usize, (&mut Http1Connection, &mut [Bytes]))| {
                    for (n, pod) in pods.iter_mut().enumerate() {
                        *pod = run_step(connection, step, &format!("pod-{client}-{n}"), pod).await?;
                    }
                    Ok::<_, Failure>(())
                };
            futures::future::try_join_all(batches.map(run_batch)).await?;
            figures.push(COUNT as f64 / started.elapsed().as_secs_f64());
            figures.push((server.cpu()? - cpu) * 1e6 / COUNT as f64);
        }
        Ok(figures)
    }
}

/// Performs one operation on a pod. `last_response` is the previous response for that pod.
async fn run_step(
    connection: &mut Http1Connection,
    step: &str,
    name: &str,
    last_response: &Bytes,
) -> Result<Bytes, Failure> {
    let target = format!("{PODS}/{name}");
    match step {
        "create" => connection.call(Method::POST, PODS, "json", pod(name)).await,
        "get" => connection.call(Method::GET, &target, "json", "").await,
        "update" => {
            let last_response = std::str::from_utf8(last_response)?;
            let changed =
                last_response.replacen("\"metadata\":{", "\"metadata\":{\"annotations\":{\"a\":\"b\"},", 1);
            connection.call(Method::PUT, &target, "json", changed).await
        }
        "patch" => {
            let patch = r#"{"metadata":{"labels":{"changed":"yes"}}}"#;
            connection.call(Method::PATCH, &target, "merge-patch+json", patch).await
        }
        _ => connection.call(Method::DELETE, &target, "json", "").await,
    }
}

/// Creates the `default` ServiceAccount, which pods need and no controller creates here.
pub(super) async fn create_service_account(server: &ApiServerProcess) -> Result<(), Failure> {
    let account = r#"{"apiVersion":"v1","kind":"ServiceAccount","metadata":{"name":"default"}}"#;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.client.connect().await?.call(Method::POST, accounts, "json", account).await.map(drop)
}

pub(super) fn pod(name: &str) -> String {
    let container = json!({
        "name": "main", "image": "registry.k8s.io/pause:3.10.1",
        "env": [{"name": "ONE", "value": "1"}, {"name": "TWO", "value": "2"}],
        "ports": [{"containerPort": 80}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
    });
    let metadata = json!({"name": name, "labels": {"app": "bench", "tier": "web"}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
        .to_string()
}
