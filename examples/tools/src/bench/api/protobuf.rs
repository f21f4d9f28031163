//! Pods in protobuf, as client-go sends and reads them.

use bytes::Bytes;
use http::Method;
use tokio::time::Instant;

use super::client::{Connection, PROTOBUF};
use super::objects::{self, PODS};
use super::programs::{Program, Server};
use crate::Failure;
use crate::store::compare::{Better, Workload};

const COUNT: usize = 3_200;
const CLIENTS: usize = 16;
const STEPS: [&str; 5] = ["create", "get", "update", "list", "delete"];
/// Every name is as long as this one, so that it can be replaced in the encoded pod.
const NAME: &str = "pod-00-000";

pub(super) struct Protobuf;

impl Workload<Program> for Protobuf {
    /// With a pod as it encodes one.
    type Ready = (Server, Bytes);

    fn figures(&self) -> Vec<(String, Better)> {
        let both = |step| {
            [
                (format!("protobuf-{step}-pod"), Better::More),
                (format!("protobuf-{step}-pod-cpu-us"), Better::Less),
            ]
        };
        STEPS.into_iter().flat_map(both).collect()
    }

    async fn prepare(&self, program: &Program) -> Result<Self::Ready, Failure> {
        let server = Server::start(program).await?;
        objects::account(&server).await?;
        let mut connection = server.client.connect().await?;
        let pod = kube_api_schema::protobuf::encode(&serde_json::from_str(&objects::pod(NAME))?)
            .ok_or("no protobuf")?;
        connection.call(Method::POST, &format!("{PODS}?dryRun=All"), PROTOBUF, pod.clone()).await?;
        Ok((server, pod.into()))
    }

    async fn sample(&self, (server, template): &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        let mut connections = server.client.several(CLIENTS).await?;
        let (mut figures, mut pods) = (Vec::new(), vec![template.clone(); COUNT]);
        for step in STEPS {
            let (started, cpu) = (Instant::now(), server.cpu()?);
            let shares = connections.iter_mut().zip(pods.chunks_mut(COUNT / CLIENTS)).enumerate();
            let share = async |(client, (connection, pods)): (usize, (&mut Connection, &mut [Bytes]))| {
                // One list has all pods.
                let calls = if step == "list" { usize::from(client == 0) } else { pods.len() };
                for (n, pod) in pods.iter_mut().enumerate().take(calls) {
                    *pod = ask(connection, step, &format!("pod-{client:02}-{n:03}"), pod).await?;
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

async fn ask(connection: &mut Connection, step: &str, name: &str, known: &Bytes) -> Result<Bytes, Failure> {
    let target = format!("{PODS}/{name}");
    let (method, path, body) = match step {
        "create" => (Method::POST, PODS, replaced(known, NAME, name)?),
        "get" => (Method::GET, &*target, Vec::new()),
        "update" => (Method::PUT, &*target, replaced(known, "bench", "other")?),
        "list" => (Method::GET, PODS, Vec::new()),
        _ => (Method::DELETE, &*target, Vec::new()),
    };
    connection.call(method, path, PROTOBUF, body).await
}

fn replaced(message: &[u8], old: &str, new: &str) -> Result<Vec<u8>, Failure> {
    let at = message.windows(old.len()).position(|bytes| bytes == old.as_bytes());
    let (before, rest) = message.split_at(at.ok_or_else(|| format!("the pod lacks {old:?}"))?);
    Ok([before, new.as_bytes(), rest.split_at(old.len()).1].concat())
}
