//! Runs upstream's kube-proxy in nftables mode against our API server over TLS, in its own network namespace.
//! Times come from its own metrics and, like ours, span from objects in memory to active rules.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_cluster_programs::served;
use kube_store::MemoryStore;
use serde_json::{from_value, json};
use tempfile::TempDir;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::netns::NetNamespace;
use super::objects::{GeneratedServices, POD_CIDR, service, slice};
use super::{Measurement, measure_full_sync, median, partial_sync_times};
use crate::server_process::ServerProcess;
use crate::{Failure, progress};

const USER: &str = "system:kube-proxy";
const NODE: &str = "n1";
const METRICS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 10249);
/// The number of endpoint changes. Each takes kube-proxy nearly a second with 1,000 Services, and longer with more.
const CHANGES: usize = 5;

pub(super) async fn run(peer_bin: &Path, sizes: &[usize]) -> Result<Vec<Measurement>, Failure> {
    let ours = NetNamespace::new()?;
    let mut figures = Vec::new();
    for &services in sizes {
        let shape = GeneratedServices::standard(services, "TCP");
        let (full, partial) = measure(&peer_bin.join("kube-proxy"), shape).await?;
        let own =
            (measure_full_sync(&ours, None, shape).await?, median(partial_sync_times(&ours, shape).await?));
        let name = |what: &str, unit: &str| format!("netproxy/kube-proxy-{what}-{services}-{unit}");
        figures.push(Measurement::new(name("cold", "ms"), own.0.ours).with_peer(full * 1e3));
        figures.push(Measurement::new(name("change-at", "us"), own.1).with_peer(partial * 1e6));
    }
    Ok(figures)
}

/// Returns the seconds for a full sync and for a partial sync of one endpoint.
async fn measure(program: &Path, shape: GeneratedServices) -> Result<(f64, f64), Failure> {
    progress::step(format!("kube-proxy with {} Services", shape.services));
    let cluster = KubeProxyFixture::new(shape).await?;
    let proxy = cluster.start(program)?;
    let mut first = SyncMetrics::default();
    while first.count < 1.0 {
        sleep(Duration::from_millis(200)).await;
        first = proxy.syncs("full")?;
    }
    let before = proxy.syncs("partial")?;
    let slices = Api::<EndpointSlice>::default_namespaced(cluster.client.clone());
    for round in 0..CHANGES {
        let n = round * 37 % shape.services;
        let changed = slice(n, shape.protocol, [3 * n, 3 * n + 1, 3 * shape.services + round])?;
        let patch = Patch::Merge(json!({"endpoints": changed.endpoints}));
        slices.patch(&format!("s{n}"), &PatchParams::default(), &patch).await?;
        // Waits after each change, so that each causes its own sync.
        while proxy.syncs("partial")?.count < before.count + (round + 1) as f64 {
            sleep(Duration::from_millis(5)).await;
        }
    }
    let after = proxy.syncs("partial")?;
    Ok((first.sum / first.count, (after.sum - before.sum) / (after.count - before.count)))
}

/// An API server with Services and EndpointSlices, reachable from a network namespace.
struct KubeProxyFixture {
    client: Client,
    netns: NetNamespace,
    dir: TempDir,
    kubeconfig: PathBuf,
    _stop: DropGuard,
}

impl KubeProxyFixture {
    async fn new(shape: GeneratedServices) -> Result<Self, Failure> {
        let api = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
        let client = Client::new(api.as_component(User::admin()), "default");
        let node: Node = from_value(json!({"metadata": {"name": NODE}}))?;
        let nodes = Api::<Node>::all(client.clone());
        nodes.create(&PostParams::default(), &node).await?;
        let address = json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        nodes.patch_status(NODE, &PatchParams::default(), &Patch::Merge(address)).await?;
        let services = Api::<Service>::default_namespaced(client.clone());
        let slices = Api::<EndpointSlice>::default_namespaced(client.clone());
        for n in 0..shape.services {
            services.create(&PostParams::default(), &service(n, shape.protocol, None)?).await?;
            let endpoints = n * shape.endpoints..(n + 1) * shape.endpoints;
            slices.create(&PostParams::default(), &slice(n, shape.protocol, endpoints)?).await?;
        }
        let netns = NetNamespace::new()?;
        let dir = tempfile::tempdir()?;
        let stop = CancellationToken::new();
        let listener = netns.run(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))??;
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let kubeconfig = served::on(listener, USER, api.clone(), dir.path(), stop.clone())?;
        Ok(Self { client, netns, dir, kubeconfig, _stop: stop.drop_guard() })
    }

    /// Starts kube-proxy without letting it change the host's conntrack settings.
    fn start(&self, program: &Path) -> Result<KubeProxyProcess<'_>, Failure> {
        let config = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables",
            "clientConnection": {"kubeconfig": self.kubeconfig, "qps": 10_000, "burst": 10_000},
            "hostnameOverride": NODE, "clusterCIDR": POD_CIDR, "metricsBindAddress": METRICS, "healthzBindAddress": "127.0.0.1:10256",
            "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
            "nftables": {"minSyncPeriod": "1ms", "syncPeriod": "1h"}});
        let path = self.dir.path().join("kube-proxy.yaml");
        std::fs::write(&path, config.to_string())?;

        let mut command = Command::new(program);
        command.arg("--config").arg(path);
        let process = self.netns.run(move || ServerProcess::spawn(&mut command))??;
        Ok(KubeProxyProcess { _process: process, netns: &self.netns })
    }
}

/// A running kube-proxy, which is killed on drop.
struct KubeProxyProcess<'a> {
    _process: ServerProcess,
    netns: &'a NetNamespace,
}

/// The number of rule syncs and their total duration in seconds.
#[derive(Debug, Default, PartialEq)]
struct SyncMetrics {
    count: f64,
    sum: f64,
}

impl KubeProxyProcess<'_> {
    /// Scrapes kube-proxy's sync metrics. Returns zeros until it serves metrics.
    fn syncs(&self, kind: &str) -> Result<SyncMetrics, Failure> {
        let text = self.netns.run(|| {
            let mut stream = TcpStream::connect(METRICS)?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            let mut text = String::new();
            stream.read_to_string(&mut text).map(|_| text)
        })?;
        Ok(text.map(|text| SyncMetrics::parse(&text, kind)).unwrap_or_default())
    }
}

impl SyncMetrics {
    fn parse(metrics: &str, kind: &str) -> Self {
        let values: HashMap<_, _> = metrics.lines().filter_map(|line| line.rsplit_once(' ')).collect();
        let value = |part: &str| {
            let name =
                format!("kubeproxy_sync_{kind}_proxy_rules_duration_seconds_{part}{{ip_family=\"IPv4\"}}");
            values.get(name.as_str()).and_then(|value| value.trim().parse().ok()).unwrap_or_default()
        };
        Self { count: value("count"), sum: value("sum") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_metrics_parse_count_and_sum() {
        let text = "# HELP x\nkubeproxy_sync_full_proxy_rules_duration_seconds_sum{ip_family=\"IPv4\"} 1.5\n\
            kubeproxy_sync_full_proxy_rules_duration_seconds_count{ip_family=\"IPv4\"} 2\r\n";
        assert_eq!(SyncMetrics::parse(text, "full"), SyncMetrics { count: 2.0, sum: 1.5 });
        assert_eq!(SyncMetrics::parse(text, "partial"), SyncMetrics::default());
    }
}
