//! Benchmarks `kubectl exec` and `kubectl port-forward` through our API server, kubelet and embedded runtime,
//! against upstream's API server and kubelet with containerd.

use std::path::Path;

use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use tokio::time::Instant;

use super::node_under_test::{KubeletImplementation, NodeUnderTest};
use super::pods::{PodLauncher, PodVolumes};
use super::shell::PodShell;
use super::usage::streaming_cpu;
use super::{BenchEnvironment, millis};
use crate::measurement::{pair, per_second};
use crate::{Failure, Measurement, progress};

const ROUND_TRIPS: usize = 500;

/// The options of the streams benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct StreamsBenchOptions {
    /// The size of each of the four transfers, in MiB.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u16).range(1..))]
    mib: u16,
}

/// Runs the benchmark, in the process that [`run_in_namespaces`](super::run_in_namespaces) has started.
pub(crate) async fn run(
    peer: Option<&Path>,
    options: StreamsBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let ours = measure_side(KubeletImplementation::Ours, options).await?;
    let Some(dir) = peer else { return Ok(ours) };

    Ok(pair(ours, &measure_side(KubeletImplementation::UpstreamCluster(dir), options).await?))
}

async fn measure_side(
    kind: KubeletImplementation<'_>,
    options: StreamsBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let machine = BenchEnvironment::current().ok_or("not in the benchmark's namespaces")?;
    let node = NodeUnderTest::start(kind, &machine).await?;
    let launcher = PodLauncher::new(&node);
    launcher.start(1, PodVolumes::Token).await?;

    let figures = measure_pod(&node, options.mib.into()).await?;

    launcher.delete().await?;
    node.stop().await?;
    Ok(figures)
}

async fn measure_pod(node: &NodeUnderTest, mib: usize) -> Result<Vec<Measurement>, Failure> {
    let pods = Api::<Pod>::default_namespaced(node.client.clone()).list(&ListParams::default()).await?;
    let pod = pods.items.first().ok_or("the pod is gone")?.name_any();
    let mut exec = PodShell::exec(&node.kubeconfig(), &pod)?;
    let mut forward = exec.port_forward(&node.kubeconfig(), &pod).await?;

    let mut figures =
        vec![round_trip("port-forward", &mut forward).await?, round_trip("exec", &mut exec).await?];
    figures.extend(transfer(node, "port-forward-up", mib, forward.upload(mib << 20)).await?);
    figures.extend(transfer(node, "port-forward-down", mib, forward.download(mib << 20)).await?);
    figures.extend(transfer(node, "exec-stdin", mib, exec.upload(mib << 20)).await?);
    figures.extend(transfer(node, "exec-stdout", mib, exec.download(mib << 20)).await?);
    Ok(figures)
}

/// Measures the median time from a short command to its reply.
async fn round_trip(name: &str, shell: &mut PodShell) -> Result<Measurement, Failure> {
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let start = Instant::now();
        shell.run(":").await?;
        times.push(start.elapsed());
    }

    times.sort();
    Ok(Measurement::new(format!("{name}-round-trip-us"), millis(times[ROUND_TRIPS / 2]) * 1000.0))
}

async fn transfer(
    node: &NodeUnderTest,
    name: &str,
    mib: usize,
    copy: impl Future<Output = Result<(), Failure>>,
) -> Result<[Measurement; 2], Failure> {
    progress::step(format!("{}: {name}", node.side));
    let cpu_before = streaming_cpu(node)?;
    let start = Instant::now();

    copy.await?;

    let rate = per_second(mib, start);
    let cpu = streaming_cpu(node)?.saturating_sub(cpu_before);
    Ok([
        Measurement::new(format!("{name}-cpu-per-gib-ms"), millis(cpu) * 1024.0 / mib as f64),
        Measurement::rate(format!("{name}-mib-per-second"), rate),
    ])
}
