//! Client-side failover between API servers, for nodes without a load balancer.
//!
//! The current server's `/readyz` is probed actively. Waiting for a request to fail would not work: a host
//! that loses power closes no connections, and a server that loses its store keeps its watches open.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{Request, Uri};
use http_body_util::{BodyStream, StreamBody};
use kube::client::Body;
use kube::{Client, Config};
use kube_cluster_compose::Failure;
use kube_cluster_programs::reach;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::epochs;
use crate::components::health::observe::within;
use crate::components::identity::{ClusterCheck, ClusterMismatch};
use crate::state::fence::{self, RecoveryEpoch};

/// The timeout of a readiness probe.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The number of consecutive failed probes after which connections are re-established.
const RECONNECT_THRESHOLD: u8 = 2;
/// How often a healthy API server's certificate is checked for the SAN that marks a newer quorum recovery or
/// restore.
const EPOCH_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks which of the cluster's API servers is in use, and fails over between them.
#[derive(Clone)]
pub(crate) struct ApiServerFailover {
    /// The client config of the API server through which the node joined.
    initial_config: Arc<Config>,
    current: Arc<Mutex<CurrentServer>>,
    /// The number of consecutive failed readiness probes of the current server.
    failed_probes: Arc<AtomicU8>,
    /// The client of the last successful readiness probe.
    probe: Arc<Mutex<Option<ServerClient>>>,
    ca_pem: Arc<str>,
    /// The epoch of the latest quorum recovery or restore seen. Every TLS connection requires the SAN that
    /// encodes this epoch, which fences off stale API servers.
    epoch: Arc<Mutex<Option<RecoveryEpoch>>>,
    /// The servers that have already been logged as predating the latest recovery.
    fenced: Arc<Mutex<HashSet<Uri>>>,
    cluster: Option<Arc<OwnCluster>>,
}

/// The API server in use.
#[derive(Clone)]
struct CurrentServer {
    url: Uri,
    /// Cancels the requests that are in flight to this server.
    cancel: CancellationToken,
}

impl CurrentServer {
    fn new(url: Uri) -> Self {
        Self { url, cancel: CancellationToken::new() }
    }

    /// Cancels the requests in flight, which makes their callers reconnect.
    fn cancel_requests(&mut self) {
        std::mem::take(&mut self.cancel).cancel();
    }

    fn switch_to(&mut self, url: Uri) {
        self.url = url;
        self.cancel_requests();
    }
}

/// The check that keeps the node from servers of other clusters, and the node's credentials for it.
struct OwnCluster {
    check: ClusterCheck,
    credentials: Config,
}

/// A client of one server at one epoch. It is cached to keep its connection open.
struct ServerClient {
    url: Uri,
    epoch: Option<RecoveryEpoch>,
    client: Client,
    created_at: Instant,
}

impl ApiServerFailover {
    /// Uses `first` until a [health check](Self::check_and_fail_over) finds it not ready.
    pub(crate) fn new(first: Config, ca_pem: &str, epoch: Option<RecoveryEpoch>) -> Self {
        Self {
            current: Arc::new(Mutex::new(CurrentServer::new(first.cluster_url.clone()))),
            initial_config: Arc::new(first),
            failed_probes: Arc::default(),
            probe: Arc::default(),
            ca_pem: ca_pem.into(),
            epoch: Arc::new(Mutex::new(epoch)),
            fenced: Arc::default(),
            cluster: None,
        }
    }

    /// Makes a server of another cluster count as not ready.
    pub(crate) fn within_cluster(self, check: ClusterCheck, credentials: Config) -> Self {
        Self { cluster: Some(Arc::new(OwnCluster { check, credentials })), ..self }
    }

    /// Returns the epoch of the latest quorum recovery or restore seen.
    pub(crate) fn epoch(&self) -> Option<RecoveryEpoch> {
        *self.epoch.lock()
    }

    /// Returns a client with these credentials that follows failovers. On failover, in-flight requests are
    /// cancelled and not retried.
    pub(crate) fn client(&self, config: Config) -> Client {
        let servers = self.clone();
        let mut cached = None;

        let service = tower::service_fn(move |request: Request<Body>| {
            let CurrentServer { url, cancel } = servers.current.lock().clone();
            let client = reuse_or_connect(&mut cached, &config, &url, servers.epoch());

            async move {
                let response = cancel.run_until_cancelled(client?.send(request)).await;
                let response = response.ok_or_else(|| format!("no answer from {url}: reconnecting"))??;

                // The body ends at a failover too, since a watch would otherwise stay on the old server.
                let end = Box::pin(cancel.cancelled_owned());
                Ok::<_, Failure>(response.map(|body| StreamBody::new(BodyStream::new(body).take_until(end))))
            }
        });

        Client::new(service, "default")
    }

    /// Returns a client of one server, which must not predate the latest recovery.
    pub(crate) fn client_of(&self, url: &Uri, config: &Config) -> kube::Result<Client> {
        connect(config, url, self.epoch())
    }

    /// Fails over if the current server is not ready and another one is. Reconnects to a server that has
    /// recovered from an outage.
    pub(crate) async fn check_and_fail_over(&self, others: &[String]) {
        let current = self.current.lock().url.clone();
        let mut others: Vec<Uri> = others.iter().filter_map(|url| url.parse().ok()).collect();
        others.push(self.initial_config.cluster_url.clone());
        others.retain(|url| *url != current);
        self.fenced.lock().retain(|url| *url == current || others.contains(url));

        if self.probe_ready(current.clone()).await.is_some() {
            // Reconnect, because after an outage TCP may take minutes to deliver the missed watch events.
            let failures = self.failed_probes.swap(0, Ordering::Relaxed);
            if failures >= RECONNECT_THRESHOLD {
                tracing::debug!("the API server at {current} is ready again, reconnecting");
                self.current.lock().cancel_requests();
            }
            return;
        }

        let failures = self.failed_probes.load(Ordering::Relaxed);
        self.failed_probes.store(failures.saturating_add(1), Ordering::Relaxed);

        // The first server that turns out to be ready wins.
        let probes: FuturesUnordered<_> = others.into_iter().map(|url| self.probe_ready(url)).collect();
        if let Some(next) = probes.filter_map(std::future::ready).next().await {
            self.failed_probes.store(0, Ordering::Relaxed);
            tracing::info!("the API server at {current} is not ready: failing over to {next}");
            self.current.lock().switch_to(next);
        }
    }

    /// Returns `url` if its server is ready, and adopts that server's epoch.
    async fn probe_ready(&self, url: Uri) -> Option<Uri> {
        let cached = self.probe.lock().take_if(|probe| probe.url == url);
        let probe = match cached.filter(|probe| probe.created_at.elapsed() < EPOCH_CHECK_INTERVAL) {
            Some(probe) => {
                if !is_ready(&probe.client).await {
                    return None;
                }
                probe
            }
            None => self.first_probe(&url).await?,
        };

        // The probe of another server may have found a newer epoch in the meantime.
        if probe.epoch < self.epoch() {
            return None;
        }

        let previous_epoch = std::mem::replace(&mut *self.epoch.lock(), probe.epoch);
        if previous_epoch != probe.epoch {
            // Close open connections, which may lead to a server that predates the recovery.
            self.current.lock().cancel_requests();
        }

        *self.probe.lock() = Some(probe);
        Some(url)
    }

    /// Connects to a server, and returns the client if the server is ready and belongs to this cluster.
    async fn first_probe(&self, url: &Uri) -> Option<ServerClient> {
        let epoch = self.epoch_for(url).await;
        let client = connect(&self.initial_config, url, epoch).ok()?;
        if !is_ready(&client).await {
            return None;
        }

        // The epoch is read again, since a recovery may have ended while the readiness request waited.
        if self.epoch_for(url).await != epoch {
            return None;
        }

        if self.is_foreign(url, epoch).await {
            tracing::debug!("the API server at {url} belongs to another cluster, and is not used");
            return None;
        }
        Some(ServerClient { url: url.clone(), epoch, client, created_at: Instant::now() })
    }

    /// Returns whether a server is known to belong to another cluster.
    ///
    /// A server that cannot be asked is not foreign, so that a node with an expired certificate still finds one.
    async fn is_foreign(&self, url: &Uri, epoch: Option<RecoveryEpoch>) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let Ok(client) = connect(&cluster.credentials, url, epoch) else { return false };

        let outcome = within(TIMEOUT, cluster.check.run(&client)).await;
        outcome.is_err_and(|error| ClusterMismatch::in_error(&*error).is_some())
    }

    /// Returns the recovery epoch (a fencing timestamp) that an API server's certificate must contain: the
    /// newer of that server's own epoch and the latest epoch seen.
    async fn epoch_for(&self, url: &Uri) -> Option<RecoveryEpoch> {
        if self.ca_pem.is_empty() {
            return self.epoch();
        }

        let address = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        let Ok(mut epochs) = epochs::fetch_epochs(&address, &self.ca_pem).await else { return self.epoch() };
        let offered = epochs.pop();

        let seen = self.epoch();
        if offered < seen {
            self.warn_once_about_fenced(url);
        }
        offered.max(seen)
    }

    fn warn_once_about_fenced(&self, url: &Uri) {
        let is_new = self.fenced.lock().insert(url.clone());
        if is_new {
            tracing::warn!(
                "the API server at {url} is from before the cluster's last recovery or restore, and is not used; if \
                 that recovery was a mistake, stop this node and delete `recovery` from its joined.json"
            );
        }
    }
}

/// Returns the cached client if it is for this server and epoch. Otherwise replaces it with a new one.
fn reuse_or_connect(
    cache: &mut Option<ServerClient>,
    config: &Config,
    url: &Uri,
    epoch: Option<RecoveryEpoch>,
) -> kube::Result<Client> {
    if let Some(cached) = cache.as_ref()
        && cached.url == *url
        && cached.epoch == epoch
    {
        return Ok(cached.client.clone());
    }

    // The old client is dropped even if there is no new one.
    *cache = None;
    let client = connect(config, url, epoch)?;
    *cache =
        Some(ServerClient { url: url.clone(), epoch, client: client.clone(), created_at: Instant::now() });
    Ok(client)
}

async fn is_ready(client: &Client) -> bool {
    let Ok(request) = Request::get("/readyz").body(Body::empty()) else { return false };
    let response = tokio::time::timeout(TIMEOUT, client.send(request)).await;
    matches!(response, Ok(Ok(response)) if response.status().is_success())
}

fn connect(config: &Config, url: &Uri, epoch: Option<RecoveryEpoch>) -> kube::Result<Client> {
    let mut config = config.clone();
    config.cluster_url = url.clone();
    config.headers.retain(|(name, _)| name != http::header::USER_AGENT);
    config.headers.push(reach::user_agent("kubelet"));

    let is_ip_address = url.authority().is_some_and(|address| address.as_str().parse::<SocketAddr>().is_ok());
    if let Some(epoch) = epoch {
        config.tls_server_name = Some(epoch.server_name());
    } else if is_ip_address {
        // Verify the certificate against `kubernetes.default.svc`, which no node can get a certificate for. A
        // node may have taken over a former API server's IP and hold a certificate for that IP.
        config.tls_server_name = Some(fence::API_SERVER_NAME.into());
    }

    reach::client(config)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU16;

    use http_body_util::BodyExt;
    use kube_api::pki::Pki;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Starts a server that responds with `status` and never ends the response body.
    async fn server(status: Arc<AtomicU16>) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mut open = Vec::new();
        tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                connection.read_u8().await.unwrap();
                let head = format!("HTTP/1.1 {} \r\n\r\n", status.load(Ordering::Relaxed));
                connection.write_all(head.as_bytes()).await.unwrap();
                open.push(connection);
            }
        });
        url
    }

    fn acceptor(pki: &Pki, names: &[&str]) -> TlsAcceptor {
        let identity = pki.server("apiserver", "kube-apiserver", names, &[]).unwrap();
        let certificate = CertificateDer::from_pem_slice(identity.cert_pem.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).unwrap();

        let builder =
            rustls::ServerConfig::builder_with_provider(kube_shared_transport::crypto_provider().into());
        let config = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        Arc::new(config.with_single_cert(vec![certificate], key).unwrap()).into()
    }

    /// Starts a ready server whose certificate has the epoch from the second connection on.
    async fn recovering_server(pki: &Pki, epoch: RecoveryEpoch) -> String {
        let mut before = Some(acceptor(pki, &[fence::API_SERVER_NAME]));
        let after = acceptor(pki, &[fence::API_SERVER_NAME, &epoch.server_name()]);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());

        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let handshake = before.take().unwrap_or_else(|| after.clone()).accept(connection);
                tokio::spawn(async move {
                    let mut connection = handshake.await?;
                    while connection.read(&mut [0; 4096]).await? > 0 {
                        connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await?;
                    }
                    std::io::Result::Ok(())
                });
            }
        });
        url
    }

    #[tokio::test]
    async fn server_that_recovers_during_a_probe_is_used_only_with_its_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path().join("pki"), jiff::Timestamp::now()).unwrap();
        let epoch = fence::advance(dir.path(), jiff::Timestamp::now()).unwrap();
        let others = [recovering_server(&pki, epoch).await];

        let mut config = Config::new(server(Arc::new(500.into())).await.parse().unwrap());
        config.root_cert =
            Some(vec![CertificateDer::from_pem_slice(pki.ca_pem().as_bytes()).unwrap().to_vec()]);
        let servers = ApiServerFailover::new(config, pki.ca_pem(), None);

        for _ in 0..2 {
            servers.check_and_fail_over(&others).await;
        }
        assert_eq!(servers.current.lock().url, *others[0]);
        assert_eq!(servers.epoch(), Some(epoch));
    }

    #[tokio::test]
    async fn failover_switches_server_and_ends_open_watches() {
        let first = Arc::new(AtomicU16::new(200));
        let others = [server(Arc::new(500.into())).await, server(Arc::new(202.into())).await];
        let mut config = Config::new(server(first.clone()).await.parse().unwrap());
        config.root_cert = Some(Vec::new());
        let servers = ApiServerFailover::new(config.clone(), "", None);
        let client = servers.client(config);
        let send = async || client.send(Request::new(Body::empty())).await.unwrap();
        let watch = send().await;
        assert_eq!(watch.status(), 200);
        first.store(500, Ordering::Relaxed);
        servers.check_and_fail_over(&others).await;
        assert_eq!(send().await.status(), 202);
        watch.into_body().collect().await.expect("it has ended");
    }
}
