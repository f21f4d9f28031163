//! Benchmarks our nftables Service rules against those of kube-proxy's nftables mode, in separate network
//! namespaces, and cluster DNS over a socket.

mod dns;
mod kube_proxy;
pub(crate) mod netns;
mod objects;
mod packets;
mod peer;

use std::path::Path;

use clap::{Args, ValueEnum};
use kube_netproxy::{Config, Dataplane, Nftables};
use tokio::time::Instant;

use super::Measurement;
use crate::{Failure, progress};
use netns::NetNamespace;
use objects::{GeneratedServices, loaded_compiler};
use peer::NftScript;

/// The Service counts at which both implementations are measured. kube-proxy's time grows quadratically.
const COMPARED_SIZES: [usize; 2] = [1_000, 5_000];
/// The Service counts at which only our implementation is measured.
const OURS_ONLY_SIZES: [usize; 2] = [20_000, 44_000];
/// The endpoints per Service in the largest case, for about 250,000 in total.
const MAX_ENDPOINTS_PER_SERVICE: usize = 6;
/// The number of alternating rounds. The median is reported.
const ROUNDS: usize = 3;
const CHANGES: usize = 100;

/// The options of the Service proxy benchmark.
#[derive(Args)]
pub(crate) struct NetproxyBenchOptions {
    /// Run only this benchmark: rules, packets, dns or kube-proxy.
    part: Option<NetproxyBenchmark>,
    /// The Service counts at which upstream's kube-proxy is measured; its sync time grows quadratically.
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_values_t = COMPARED_SIZES)]
    services: Vec<usize>,
}

/// One of the Service proxy and DNS benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum NetproxyBenchmark {
    /// The duration of full and partial rule syncs.
    Rules,
    /// The latency of a connection's first packet, and how evenly connections are balanced.
    Packets,
    /// Cluster DNS.
    Dns,
    /// The sync times of upstream's kube-proxy.
    KubeProxy,
}

/// Measures rule sync times, packet latency, load balancing and DNS throughput. The upstream values need
/// `nft`, or a kube-proxy binary for the `kube-proxy` benchmark.
///
/// # Errors
/// Fails if this process cannot create network namespaces or the kernel rejects rules.
pub(crate) async fn run(
    peer_bin: Option<&Path>,
    options: &NetproxyBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err("network namespaces need root".into());
    }
    let mut figures = Vec::new();
    let is_selected = |part| options.part.is_none_or(|only| only == part);
    if is_selected(NetproxyBenchmark::Rules) {
        figures.extend(rules().await?);
    }
    if is_selected(NetproxyBenchmark::Packets) {
        figures.extend(packets::run().await?);
    }
    if is_selected(NetproxyBenchmark::Dns) {
        figures.extend(dns::run().await?);
    }
    match peer_bin {
        Some(dir) if is_selected(NetproxyBenchmark::KubeProxy) => {
            figures.extend(kube_proxy::run(dir, &options.services).await?)
        }
        None if options.part == Some(NetproxyBenchmark::KubeProxy) => {
            return Err("its folder is wanted (--peer-bin)".into());
        }
        _ => {}
    }
    Ok(figures)
}

async fn rules() -> Result<Vec<Measurement>, Failure> {
    let ours = NetNamespace::new()?;
    let theirs = NetNamespace::new()?;
    let mut figures = Vec::new();
    for services in COMPARED_SIZES {
        figures.push(
            measure_full_sync(&ours, Some(&theirs), GeneratedServices::standard(services, "TCP")).await?,
        );
    }
    for services in OURS_ONLY_SIZES {
        figures.push(measure_full_sync(&ours, None, GeneratedServices::standard(services, "TCP")).await?);
    }
    let largest = GeneratedServices {
        services: OURS_ONLY_SIZES[1],
        endpoints: MAX_ENDPOINTS_PER_SERVICE,
        protocol: "TCP",
    };
    figures.push(measure_full_sync(&ours, None, largest).await?);
    for services in [COMPARED_SIZES[0], COMPARED_SIZES[1], OURS_ONLY_SIZES[0], OURS_ONLY_SIZES[1]] {
        let theirs = COMPARED_SIZES.contains(&services).then_some(&theirs);
        figures
            .push(measure_partial_sync(&ours, theirs, GeneratedServices::standard(services, "TCP")).await?);
        figures.push(measure_partial_sync(&ours, None, GeneratedServices::standard(services, "UDP")).await?);
    }
    Ok(figures)
}

async fn dataplane(netns: &NetNamespace) -> Result<Nftables, Failure> {
    let dataplane = netns.run(|| Nftables::new(Config::default()))??;
    dataplane.cleanup().await?;
    Ok(dataplane)
}

pub(crate) fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// Measures a full sync, from objects in memory to active rules. For kube-proxy's rules, only loading them is
/// timed.
async fn measure_full_sync(
    ours: &NetNamespace,
    theirs: Option<&NetNamespace>,
    shape: GeneratedServices,
) -> Result<Measurement, Failure> {
    progress::step(format!("full sync of {} Services", shape.services));
    let mut our_times = Vec::new();
    let mut peer_times = Vec::new();
    let script =
        theirs.filter(|_| peer::has_nft()).map(|_| NftScript::full_sync(shape.services)).transpose()?;
    for _ in 0..ROUNDS {
        let dataplane = dataplane(ours).await?;
        let mut compiler = loaded_compiler(shape)?;
        let started = Instant::now();
        dataplane.apply(compiler.refresh()).await?;
        our_times.push(started.elapsed().as_secs_f64() * 1e3);
        dataplane.cleanup().await?;
        if let (Some(netns), Some(script)) = (theirs, &script) {
            peer_times.push(script.load(netns)?.as_secs_f64() * 1e3);
        }
    }
    let GeneratedServices { services, endpoints, .. } = shape;
    let figure = Measurement::new(
        format!("netproxy/cold-{services}-with-{}-ms", services * endpoints),
        median(our_times),
    );
    Ok(if peer_times.is_empty() { figure } else { figure.with_peer(median(peer_times)) })
}

/// Measures a partial sync, from an updated EndpointSlice to the active rule.
async fn measure_partial_sync(
    ours: &NetNamespace,
    theirs: Option<&NetNamespace>,
    shape: GeneratedServices,
) -> Result<Measurement, Failure> {
    let our_times = partial_sync_times(ours, shape).await?;
    let GeneratedServices { services, protocol, .. } = shape;
    let name = format!("netproxy/change-{}-at-{services}-us", protocol.to_lowercase());
    let Some(netns) = theirs.filter(|_| peer::has_nft()) else {
        return Ok(Measurement::new(name, median(our_times)));
    };
    let mut peer_times = Vec::new();
    NftScript::full_sync(services)?.load(netns)?;
    for round in 0..CHANGES / 10 {
        let n = round * 37 % services;
        let script = NftScript::partial_sync(n, [3 * n, 3 * n + 1, 3 * services + round])?;
        peer_times.push(script.load(netns)?.as_secs_f64() * 1e6);
    }
    Ok(Measurement::new(name, median(our_times)).with_peer(median(peer_times)))
}

async fn partial_sync_times(netns: &NetNamespace, shape: GeneratedServices) -> Result<Vec<f64>, Failure> {
    progress::step(format!("changes among {} {} Services", shape.services, shape.protocol));
    let dataplane = dataplane(netns).await?;
    let mut compiler = loaded_compiler(shape)?;
    let mut times = Vec::new();
    dataplane.apply(compiler.refresh()).await?;
    for round in 0..CHANGES {
        let n = round * 37 % shape.services;
        let changed = objects::slice(n, shape.protocol, [3 * n, 3 * n + 1, 3 * shape.services + round])?;
        let started = Instant::now();
        compiler.set_slice(changed);
        dataplane.apply(compiler.refresh()).await?;
        times.push(started.elapsed().as_secs_f64() * 1e6);
    }
    dataplane.cleanup().await?;
    Ok(times)
}
