//! Benchmarks pod requests in protobuf, the encoding that client-go uses.

use bytes::Bytes;
use http::Method;
use tokio::time::Instant;

use super::client::{Http1Connection, PROTOBUF};
use super::objects::{self, PODS};
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};

const COUNT: usize = 3_200;
const CLIENTS: usize = 16;
const STEPS: [&str; 5] = ["create", "get", "update", "list", "delete"];
/// A placeholder name. All pod names have this length, so that they can be substituted in the encoded pod.
const PLACEHOLDER_NAME: &str = "pod-00-000";

pub(super) struct ProtobufWorkload;

impl Workload<ApiServerBinary> for ProtobufWorkload {
    /// The server and a protobuf-encoded pod template.
    type Ready = (ApiServerProcess, Bytes);

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        let both = |step| {
            [
                (format!("protobuf-{step}-pod"), OptimizationGoal::Maximize),
                (format!("protobuf-{step}-pod-cpu-us"), OptimizationGoal::Minimize),
            ]
        };
        STEPS.into_iter().flat_map(both).collect()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<Self::Ready, Failure> {
        let server = ApiServerProcess::start(program).await?;
        objects::create_service_account(&server).await?;
        let mut connection = server.client.connect().await?;
        let pod = kube_api_schema::protobuf::encode(&serde_json::from_str(&objects::pod(PLACEHOLDER_NAME))?)
            .ok_or("no protobuf")?;
        connection.call(Method::POST, &format!("{PODS}?dryRun=All"), PROTOBUF, pod.clone()).await?;
        Ok((server, pod.into()))
    }

    async fn sample(&self, (server, template): &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        let mut connections = server.client.connect_many(CLIENTS).await?;
        let mut figures = Vec::new();
        let mut pods = vec![template.clone(); COUNT];
        for step in STEPS {
            let started = Instant::now();
            let cpu = server.cpu()?;
            let batches = connections.iter_mut().zip(pods.chunks_mut(COUNT / CLIENTS)).enumerate();
            let run_batch =
                async |(client, (connection, pods)): (usize, (&mut Http1Connection, &mut [Bytes]))| {
                    // A single list request returns all pods.
                    let calls = if step == "list" { usize::from(client == 0) } else { pods.len() };
                    for (n, pod) in pods.iter_mut().enumerate().take(calls) {
                        *pod = run_step(connection, step, &format!("pod-{client:02}-{n:03}"), pod).await?;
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

async fn run_step(
    connection: &mut Http1Connection,
    step: &str,
    name: &str,
    last_response: &Bytes,
) -> Result<Bytes, Failure> {
    let target = format!("{PODS}/{name}");
    let (method, path, body) = match step {
        "create" => (Method::POST, PODS, replace_bytes(last_response, PLACEHOLDER_NAME, name)?),
        "get" => (Method::GET, &*target, Vec::new()),
        "update" => (Method::PUT, &*target, replace_bytes(last_response, "bench", "other")?),
        "list" => (Method::GET, PODS, Vec::new()),
        _ => (Method::DELETE, &*target, Vec::new()),
    };
    connection.call(method, path, PROTOBUF, body).await
}

fn replace_bytes(message: &[u8], old: &str, new: &str) -> Result<Vec<u8>, Failure> {
    let at = message.windows(old.len()).position(|bytes| bytes == old.as_bytes());
    let (before, rest) = message.split_at(at.ok_or_else(|| format!("the pod lacks {old:?}"))?);
    Ok([before, new.as_bytes(), rest.split_at(old.len()).1].concat())
}
