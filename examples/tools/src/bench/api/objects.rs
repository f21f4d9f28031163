//! Pods made, read, changed and deleted by 16 clients.

use bytes::Bytes;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::client::Connection;
use super::programs::{Program, Server};
use crate::Failure;
use crate::store::compare::{Better, Workload};

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
const COUNT: usize = 3_200;
const CLIENTS: usize = 16;
const STEPS: [&str; 5] = ["create", "get", "update", "patch", "delete"];

pub(super) struct Objects;

impl Workload<Program> for Objects {
    type Ready = Server;

    fn figures(&self) -> Vec<(String, Better)> {
        let both =
            |step| [(format!("{step}-pod"), Better::More), (format!("{step}-pod-cpu-us"), Better::Less)];
        STEPS.into_iter().flat_map(both).collect()
    }

    async fn prepare(&self, program: &Program) -> Result<Self::Ready, Failure> {
        let server = Server::start(program).await?;
        account(&server).await?;
        Ok(server)
    }

    async fn sample(&self, server: &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        // A server ends connections that are idle for as long as two samples of the other one take.
        let mut connections = server.client.several(CLIENTS).await?;
        let (mut figures, mut pods) = (Vec::new(), vec![Bytes::new(); COUNT]);
        for step in STEPS {
            let (started, cpu) = (Instant::now(), server.cpu()?);
            let shares = connections.iter_mut().zip(pods.chunks_mut(COUNT / CLIENTS)).enumerate();
            let share = async |(client, (connection, pods)): (usize, (&mut Connection, &mut [Bytes]))| {
                for (n, pod) in pods.iter_mut().enumerate() {
                    *pod = ask(connection, step, &format!("pod-{client}-{n}"), pod).await?;
                }
                Ok::<_, Failure>(())
            };
            futures::future::try_join_all(shares.map(share)).await?;
            figures.push(COUNT as f64 / started.elapsed().as_secs_f64());
            figures.push((server.cpu()? - cpu) * 1e6 / COUNT as f64);
        }
        Ok(figures)
    }
}

/// Does one step with one pod, of which `known` is the last answer.
async fn ask(connection: &mut Connection, step: &str, name: &str, known: &Bytes) -> Result<Bytes, Failure> {
    let target = format!("{PODS}/{name}");
    match step {
        "create" => connection.call(Method::POST, PODS, "json", pod(name)).await,
        "get" => connection.call(Method::GET, &target, "json", "").await,
        "update" => {
            let known = std::str::from_utf8(known)?;
            let changed = known.replacen("\"metadata\":{", "\"metadata\":{\"annotations\":{\"a\":\"b\"},", 1);
            connection.call(Method::PUT, &target, "json", changed).await
        }
        "patch" => {
            let patch = r#"{"metadata":{"labels":{"changed":"yes"}}}"#;
            connection.call(Method::PATCH, &target, "merge-patch+json", patch).await
        }
        _ => connection.call(Method::DELETE, &target, "json", "").await,
    }
}

/// Pods need the account that only a controller makes.
pub(super) async fn account(server: &Server) -> Result<(), Failure> {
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
