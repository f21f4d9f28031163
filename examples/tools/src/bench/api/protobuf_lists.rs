//! Benchmarks listing 10,000 pods in protobuf, as a list and as the initial events of a watch.

use bytes::{Buf, Bytes};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::Instant;

use super::client::PROTOBUF;
use super::lists::{COUNT, create_pods};
use super::objects::{self, PODS};
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};

/// The number of requests per sample. CPU time is counted in ticks of 10 ms.
const REQUESTS: u32 = 10;
const MEASUREMENTS: [&str; 5] =
    ["first-list-ms", "list-ms", "list-cpu-ms", "watch-list-ms", "watch-list-cpu-ms"];

pub(super) struct ProtobufListWorkload;

impl Workload<ApiServerBinary> for ProtobufListWorkload {
    /// The server, and the milliseconds that its first list took.
    type Ready = (ApiServerProcess, f64);

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        MEASUREMENTS.map(|name| (format!("protobuf-{name}"), OptimizationGoal::Minimize)).into()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<Self::Ready, Failure> {
        let server = ApiServerProcess::start(program).await?;
        objects::create_service_account(&server).await?;
        create_pods(&server).await?;
        let started = Instant::now();
        list(&server).await?;
        Ok((server, started.elapsed().as_secs_f64() * 1e3))
    }

    async fn sample(&self, (server, first): &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        let [lists, watches] = [measure(server, list).await?, measure(server, watch_list).await?];
        Ok([*first].into_iter().chain(lists).chain(watches).collect())
    }
}

/// Returns the wall time and the server's CPU time per request, in milliseconds.
async fn measure(
    server: &ApiServerProcess,
    request: impl AsyncFn(&ApiServerProcess) -> Result<(), Failure>,
) -> Result<[f64; 2], Failure> {
    let started = Instant::now();
    let cpu = server.cpu()?;
    for _ in 0..REQUESTS {
        request(server).await?;
    }
    Ok([started.elapsed().as_secs_f64(), server.cpu()? - cpu]
        .map(|seconds| seconds * 1e3 / f64::from(REQUESTS)))
}

async fn get(server: &ApiServerProcess, path: &str) -> Result<Incoming, Failure> {
    Ok(server.client.connect().await?.send(Method::GET, path, PROTOBUF, Bytes::new()).await?.into_body())
}

/// Reads a list and discards it as it arrives, since collecting it would take longer than serving it.
async fn list(server: &ApiServerProcess) -> Result<(), Failure> {
    let mut body = get(server, PODS).await?;
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        length += frame?.data_ref().map_or(0, Bytes::len);
    }
    if length < COUNT * 1_000 { Err(format!("a list of {length} bytes").into()) } else { Ok(()) }
}

/// Reads one event per pod. Upstream refuses `sendInitialEvents` on an older etcd, so this is a plain watch.
async fn watch_list(server: &ApiServerProcess) -> Result<(), Failure> {
    let mut body = get(server, &format!("{PODS}?watch=true&resourceVersion=0")).await?;
    let mut events = 0;
    let mut buffer = bytes::BytesMut::new();
    while events < COUNT {
        let frame = body.frame().await.ok_or("the watch ended early")??;
        buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        while let Some(length) = buffer.first_chunk().map(|prefix| 4 + u32::from_be_bytes(*prefix) as usize)
            && length <= buffer.len()
        {
            buffer.advance(length);
            events += 1;
        }
    }
    Ok(())
}
