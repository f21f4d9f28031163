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
use futures::future::OptionFuture;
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
    /// The URL of the server in use, and the token that cancels the requests to it.
    current: Arc<Mutex<(Uri, CancellationToken)>>,
    /// The number of consecutive failed readiness probes of the current server.
    failed_probes: Arc<AtomicU8>,
    probe: Arc<Mutex<Option<ProbeClient>>>,
    ca_pem: Arc<str>,
    /// The epoch of the latest quorum recovery or restore seen. Every TLS connection requires the SAN that
    /// encodes this epoch, which fences off stale API servers.
    epoch: Arc<Mutex<Option<RecoveryEpoch>>>,
    /// The servers that have already been logged as predating the latest recovery.
    fenced: Arc<Mutex<HashSet<Uri>>>,
    /// The check that keeps the node from servers of other clusters, and the node's credentials for it.
    cluster: Option<Arc<(ClusterCheck, Config)>>,
}

/// A cached client, with its open connection, whose last readiness probe succeeded.
struct ProbeClient {
    url: Uri,
    client: Client,
    epoch: Option<RecoveryEpoch>,
    since: Instant,
}

impl ApiServerFailover {
    /// Uses `first` until a [health check](Self::check_and_fail_over) finds it not ready.
    pub(crate) fn new(first: Config, ca_pem: &str, epoch: Option<RecoveryEpoch>) -> Self {
        Self {
            current: Arc::new(Mutex::new((first.cluster_url.clone(), CancellationToken::new()))),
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
        Self { cluster: Some(Arc::new((check, credentials))), ..self }
    }

    pub(crate) fn epoch(&self) -> Option<RecoveryEpoch> {
        *self.epoch.lock()
    }

    /// Returns a client with these credentials that follows failovers. On failover, in-flight requests are
    /// cancelled and not retried.
    pub(crate) fn client(&self, config: Config) -> Client {
        let servers = self.clone();
        let mut cached = None::<((Uri, Option<RecoveryEpoch>), Client)>;

        let send = move |request: Request<Body>| {
            let (url, cancel) = servers.current.lock().clone();
            let target = (url.clone(), servers.epoch());
            let reusable = cached.take().filter(|(key, _)| *key == target);
            let client = reusable.map_or_else(|| connect(&config, &url, target.1), |(_, client)| Ok(client));
            cached = client.as_ref().ok().map(|client| (target, client.clone()));

            async move {
                let response = cancel.run_until_cancelled(client?.send(request)).await;
                let response = response.ok_or_else(|| format!("no answer from {url}: reconnecting"))??;
                let end = Box::pin(cancel.cancelled_owned());
                Ok::<_, Failure>(response.map(|body| StreamBody::new(BodyStream::new(body).take_until(end))))
            }
        };

        Client::new(tower::service_fn(send), "default")
    }

    /// Returns a client of one server, which must not predate the latest recovery.
    pub(crate) fn client_of(&self, url: &Uri, config: &Config) -> kube::Result<Client> {
        connect(config, url, self.epoch())
    }

    /// Fails over if the current server is not ready and another one is. Reconnects to a server that has
    /// recovered from an outage.
    pub(crate) async fn check_and_fail_over(&self, others: &[String]) {
        let current = self.current.lock().0.clone();
        let mut others: Vec<Uri> = others.iter().filter_map(|url| url.parse().ok()).collect();
        others.push(self.initial_config.cluster_url.clone());
        self.fenced.lock().retain(|url| *url == current || others.contains(url));
        others.retain(|url| *url != current);

        if self.probe_ready(current.clone()).await.is_some() {
            // Reconnect, because after an outage TCP may take minutes to deliver the missed watch events.
            if self.failed_probes.swap(0, Ordering::Relaxed) >= RECONNECT_THRESHOLD {
                std::mem::take(&mut self.current.lock().1).cancel();
            }
            return;
        }

        self.failed_probes
            .store(self.failed_probes.load(Ordering::Relaxed).saturating_add(1), Ordering::Relaxed);

        let probes: FuturesUnordered<_> = others.into_iter().map(|url| self.probe_ready(url)).collect();
        if let Some(next) = probes.filter_map(std::future::ready).next().await {
            self.failed_probes.store(0, Ordering::Relaxed);
            tracing::info!("the API server at {current} is not ready: failing over to {next}");
            std::mem::replace(&mut *self.current.lock(), (next, CancellationToken::new())).1.cancel();
        }
    }

    async fn probe_ready(&self, url: Uri) -> Option<Uri> {
        let cached = self.probe.lock().take_if(|probe| probe.url == url);
        let probe = match cached.filter(|probe| probe.since.elapsed() < EPOCH_CHECK_INTERVAL) {
            Some(probe) => is_ready(&probe.client).await.then_some(probe)?,
            None => self.first_probe(&url).await?,
        };

        if probe.epoch < self.epoch() {
            return None;
        }

        if std::mem::replace(&mut *self.epoch.lock(), probe.epoch) != probe.epoch {
            // Close open connections, which may lead to a server that predates the recovery.
            std::mem::take(&mut self.current.lock().1).cancel();
        }
        *self.probe.lock() = Some(probe);
        Some(url)
    }

    /// Connects to a server, and returns the client if the server is ready and belongs to this cluster.
    async fn first_probe(&self, url: &Uri) -> Option<ProbeClient> {
        let epoch = self.epoch_for(url).await;
        let client = connect(&self.initial_config, url, epoch).ok()?;

        // Readiness comes first, since a recovery may end while that request waits.
        let is_usable = is_ready(&client).await
            && self.epoch_for(url).await == epoch
            && !self.is_foreign(url, epoch).await;
        is_usable.then(|| ProbeClient { url: url.clone(), client, epoch, since: Instant::now() })
    }

    /// A server that cannot be asked is not foreign, so that a node with an expired certificate still finds one.
    async fn is_foreign(&self, url: &Uri, epoch: Option<RecoveryEpoch>) -> bool {
        let Some((check, credentials)) = self.cluster.as_deref() else { return false };
        let Ok(client) = connect(credentials, url, epoch) else { return false };

        let outcome = within(TIMEOUT, check.run(&client)).await;
        outcome.is_err_and(|error| ClusterMismatch::in_error(&*error).is_some())
    }

    /// Returns the recovery epoch (a fencing timestamp) that an API server's certificate must contain: the
    /// newer of that server's own epoch and the latest epoch seen.
    async fn epoch_for(&self, url: &Uri) -> Option<RecoveryEpoch> {
        let address = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        let handshake = OptionFuture::from(
            (!self.ca_pem.is_empty()).then(|| epochs::fetch_epochs(&address, &self.ca_pem)),
        );
        let Some(Ok(mut offered)) = handshake.await else { return self.epoch() };
        let offered = offered.pop();

        let seen = self.epoch();
        if offered < seen && self.fenced.lock().insert(url.clone()) {
            tracing::warn!(
                "the API server at {url} is from before the cluster's last recovery or restore, and is not used; if \
                 that recovery was a mistake, stop this node and delete `recovery` from its joined.json"
            );
        }
        offered.max(seen)
    }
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

    // Verify the certificate against `kubernetes.default.svc`, which no node can get a certificate for. A
    // node may have taken over a former API server's IP and hold a certificate for that IP.
    if url.authority().is_some_and(|address| address.as_str().parse::<SocketAddr>().is_ok()) {
        config.tls_server_name = Some(fence::API_SERVER_NAME.into());
    }
    config.tls_server_name = epoch.map(RecoveryEpoch::server_name).or(config.tls_server_name);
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
        assert_eq!(servers.current.lock().0, *others[0]);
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
