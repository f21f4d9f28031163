//! Keeps a tunnel open from a worker to each API server, for `--node-tunnel`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use kube_api::node::reverse;
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_cluster_programs::reach;
use kube_ctrl_informer::outage::Outage;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::components::bootstrap::endpoints;
use crate::components::bootstrap::failover::ApiServerFailover;
use crate::components::health::{HealthBoard, Reason};
use crate::resolve::specs::KubeletSpec;
use crate::state::joined::JoinRecord;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// There is no backoff, because an API server that has returned cannot reach the kubelet until the next attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Starts the tunnels, if the node is configured to have them.
pub(crate) fn start(
    spec: &KubeletSpec,
    joined: &JoinRecord,
    servers: &ApiServerFailover,
    assembly: &ComponentAssembler,
    health: &HealthBoard,
) {
    if !spec.has_tunnel {
        return;
    }

    let tunnels = Tunnels {
        joined: joined.clone(),
        data_dir: spec.node.data_dir.clone(),
        kubelet_port: spec.port,
        servers: servers.clone(),
        failures: Mutex::default(),
    };
    assembly.supervisor().spawn_until_shutdown("node tunnels", tunnels.run(assembly.admin(), health.clone()));
}

struct Tunnels {
    joined: JoinRecord,
    data_dir: PathBuf,
    kubelet_port: u16,
    servers: ApiServerFailover,
    /// The last error of each API server that has no tunnel, by URL.
    failures: Mutex<BTreeMap<String, String>>,
}

impl Tunnels {
    /// Dials the endpoints of the `kubernetes` Service. A server that leaves them keeps its tunnel while that lasts,
    /// because it may still have clients.
    async fn run(self, client: kube::Client, health: HealthBoard) {
        let mut endpoints = endpoints::watch(client, &self.joined.node_name);
        let mut desired = BTreeSet::new();
        let mut dialed = BTreeSet::new();
        let mut sessions = FuturesUnordered::new();
        let mut outage = Outage::default();

        loop {
            tokio::select! {
                slices = endpoints.changed(None) => desired = self.urls_to_dial(slices),
                Some(url) = sessions.next() => {
                    dialed.remove(&url);
                }
                () = sleep(POLL_INTERVAL) => {}
            }

            for url in &desired {
                if dialed.insert(url.clone()) {
                    sessions.push(self.session(url.clone()).boxed());
                }
            }
            self.report(&desired, &health, &mut outage);
        }
    }

    fn urls_to_dial(&self, slices: &BTreeMap<String, Vec<String>>) -> BTreeSet<String> {
        let mut urls: BTreeSet<String> = slices.values().flatten().cloned().collect();

        // The address of the join is only a fallback, since it may be a second address of one of the endpoints.
        if urls.is_empty() {
            urls.insert(self.joined.server.clone());
        }
        urls
    }

    /// Reports the servers in `desired` that have no tunnel, and forgets the failures of all others.
    fn report(&self, desired: &BTreeSet<String>, health: &HealthBoard, outage: &mut Outage) {
        let mut failures = self.failures.lock();
        failures.retain(|url, _| desired.contains(url));
        health.report(Reason::NodeTunnelDown, failures.values().cloned());

        match failures.values().next() {
            Some(failure) => outage.failed("open the node's tunnels", failure),
            None => outage.recovered(),
        }
    }

    /// Opens and serves one tunnel, and returns `url` when it is time to dial again.
    async fn session(&self, url: String) -> String {
        tokio::select! {
            biased;
            () = self.wait_for_recovery() => {}
            result = self.serve(&url) => {
                let cause = match result {
                    Ok(()) => "it was closed".to_owned(),
                    Err(error) => reach::explained(&*error),
                };
                self.failures.lock().insert(url.clone(), format!("no tunnel to {url}: {cause}"));
            }
        }

        sleep(RETRY_INTERVAL).await;
        url
    }

    /// Waits for a quorum recovery or a restore, after which an open tunnel may lead to a fenced server.
    async fn wait_for_recovery(&self) {
        let epoch = self.servers.epoch();
        while self.servers.epoch() == epoch {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn serve(&self, url: &str) -> Result<(), Failure> {
        let tunnel = timeout(CONNECT_TIMEOUT, self.open(url)).await.map_err(|_| OpenError::TimedOut)??;
        self.failures.lock().remove(url);

        let port = self.kubelet_port;
        Ok(reverse::serve(TokioIo::new(tunnel), move || connect_kubelet(port)).await?)
    }

    async fn open(&self, url: &str) -> Result<Upgraded, Failure> {
        // The certificate is read for each attempt, because the kubelet rotates it.
        let credentials = self.joined.node_config(&self.data_dir).await?;
        let client = self.servers.client_of(&url.parse()?, &credentials)?;
        let response = client.send(reverse::request().map(|()| Body::empty())).await?;

        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => Ok(hyper::upgrade::on(response).await?),
            status @ (StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Err(OpenError::Unsupported(status).into())
            }
            status => Err(OpenError::Refused(status).into()),
        }
    }
}

/// The reason why an API server has not opened a tunnel.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("timed out")]
    TimedOut,
    #[error("{0}, as from a release without tunnels")]
    Unsupported(StatusCode),
    #[error("{0}")]
    Refused(StatusCode),
}

async fn connect_kubelet(port: u16) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
