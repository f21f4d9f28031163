//! A node's way to whichever API server works, without a load balancer.
//!
//! The server in use is asked whether it is ready. Waiting for a request to fail would not do: a machine without power closes no
//! connection, and a server without its store keeps its watches open.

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

use crate::fence;
use crate::fence::Epoch;

/// How long a server may take to say that it is ready.
const TIMEOUT: Duration = Duration::from_secs(3);
/// After so many looks without an answer, connections are made anew.
const OUTAGE: u8 = 2;
/// How often the certificate of a server that stays ready is checked for a newer epoch.
const EPOCH_CHECK: Duration = Duration::from_secs(60);

/// The API servers of a cluster, of which one is in use.
#[derive(Clone)]
pub(crate) struct Servers {
    /// Of the server that was joined.
    first: Arc<Config>,
    /// With what ends the requests to it.
    used: Arc<Mutex<(Uri, CancellationToken)>>,
    /// How many looks in a row it has not been ready at.
    misses: Arc<AtomicU8>,
    probe: Arc<Mutex<Option<Probe>>>,
    ca_pem: Arc<str>,
    /// The latest recovery seen. Every connection requires its name.
    epoch: Arc<Mutex<Option<Epoch>>>,
    /// The servers that have been logged as being from before that.
    fenced: Arc<Mutex<HashSet<Uri>>>,
}

/// The client, with its connection, that has found a server ready.
struct Probe {
    url: Uri,
    client: Client,
    since: Instant,
}

impl Servers {
    /// Uses `first` until a [look](Self::look) finds it unready.
    pub(crate) fn new(first: Config, ca_pem: &str, epoch: Option<Epoch>) -> Self {
        Self {
            used: Arc::new(Mutex::new((first.cluster_url.clone(), CancellationToken::new()))),
            first: Arc::new(first),
            misses: Arc::default(),
            probe: Arc::default(),
            ca_pem: ca_pem.into(),
            epoch: Arc::new(Mutex::new(epoch)),
            fenced: Arc::default(),
        }
    }

    pub(crate) fn epoch(&self) -> Option<Epoch> {
        *self.epoch.lock()
    }

    /// A client with these credentials. What is under way when its server is left ends, and is not sent again.
    pub(crate) fn client(&self, config: Config) -> Client {
        let (servers, mut made) = (self.clone(), None::<((Uri, Option<Epoch>), Client)>);
        let send = move |request: Request<Body>| {
            let (url, left) = servers.used.lock().clone();
            let target = (url.clone(), servers.epoch());
            let kept = made.take().filter(|(of, _)| *of == target);
            let client = kept.map_or_else(|| connect(&config, &url, target.1), |(_, client)| Ok(client));
            made = client.as_ref().ok().map(|client| (target, client.clone()));
            async move {
                let answer = left.run_until_cancelled(client?.send(request)).await;
                let answer = answer.ok_or_else(|| format!("no answer from {url}: reconnecting"))??;
                let end = Box::pin(left.cancelled_owned());
                Ok::<_, Failure>(answer.map(|body| StreamBody::new(BodyStream::new(body).take_until(end))))
            }
        };
        Client::new(tower::service_fn(send), "default")
    }

    /// Leaves the server in use if it is not ready and another one is, and reconnects to one that is back.
    pub(crate) async fn look(&self, others: &[String]) {
        let used = self.used.lock().0.clone();
        let mut others: Vec<Uri> = others.iter().filter_map(|url| url.parse().ok()).collect();
        others.push(self.first.cluster_url.clone());
        self.fenced.lock().retain(|url| *url == used || others.contains(url));
        others.retain(|url| *url != used);
        if self.if_ready(used.clone()).await.is_some() {
            // After an outage TCP may take minutes to deliver what watches have missed.
            if self.misses.swap(0, Ordering::Relaxed) >= OUTAGE {
                std::mem::take(&mut self.used.lock().1).cancel();
            }
            return;
        }
        self.misses.store(self.misses.load(Ordering::Relaxed).saturating_add(1), Ordering::Relaxed);
        let asked: FuturesUnordered<_> = others.into_iter().map(|url| self.if_ready(url)).collect();
        if let Some(next) = asked.filter_map(std::future::ready).next().await {
            self.misses.store(0, Ordering::Relaxed);
            tracing::warn!("the API server at {used} is not ready: failing over to {next}");
            std::mem::replace(&mut *self.used.lock(), (next, CancellationToken::new())).1.cancel();
        }
    }

    async fn if_ready(&self, url: Uri) -> Option<Uri> {
        let kept = self.probe.lock().take_if(|probe| probe.url == url);
        let (probe, epoch) = match kept.filter(|probe| probe.since.elapsed() < EPOCH_CHECK) {
            Some(probe) => (probe, self.epoch()),
            None => {
                let epoch = self.epoch_for(&url).await;
                let client = connect(&self.first, &url, epoch).ok()?;
                (Probe { url: url.clone(), client, since: Instant::now() }, epoch)
            }
        };
        let request = Request::get("/readyz").body(Body::empty()).ok()?;
        let answer = tokio::time::timeout(TIMEOUT, probe.client.send(request)).await.ok()?.ok()?;
        if !answer.status().is_success() || epoch < self.epoch() {
            return None;
        }
        if std::mem::replace(&mut *self.epoch.lock(), epoch) != epoch {
            // Open connections may lead to a server from before the recovery.
            std::mem::take(&mut self.used.lock().1).cancel();
        }
        *self.probe.lock() = Some(probe);
        Some(url)
    }

    /// The epoch to require of a server: its own if that is newer than the one seen.
    async fn epoch_for(&self, url: &Uri) -> Option<Epoch> {
        let address = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        let handshake = OptionFuture::from(
            (!self.ca_pem.is_empty()).then(|| fence::fetch_epochs(&address, &self.ca_pem)),
        );
        let Some(Ok(mut offered)) = handshake.await else { return self.epoch() };
        let (offered, seen) = (offered.pop(), self.epoch());
        if offered < seen && self.fenced.lock().insert(url.clone()) {
            tracing::warn!(
                "the API server at {url} is from before the cluster's last recovery or restore, and is not used; if \
                 that recovery was a mistake, stop this node and delete `recovery` from its joined.json"
            );
        }
        offered.max(seen)
    }
}

fn connect(config: &Config, url: &Uri, epoch: Option<Epoch>) -> kube::Result<Client> {
    let mut config = config.clone();
    config.cluster_url = url.clone();
    config.headers.retain(|(name, _)| name != http::header::USER_AGENT);
    config.headers.push(reach::user_agent("kubelet"));
    // A node may have the address of a former server by now, and a certificate for it. None gets one for this name.
    if url.authority().is_some_and(|address| address.as_str().parse::<SocketAddr>().is_ok()) {
        config.tls_server_name = Some(fence::API_SERVER_NAME.into());
    }
    config.tls_server_name = epoch.map(Epoch::server_name).or(config.tls_server_name);
    reach::client(config)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU16;

    use http_body_util::BodyExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A server whose answers have this status and never end.
    async fn server(status: Arc<AtomicU16>) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, mut open) = (format!("http://{}", listener.local_addr().unwrap()), Vec::new());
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

    #[tokio::test]
    async fn a_server_that_is_not_ready_is_left_with_its_watches() {
        let first = Arc::new(AtomicU16::new(200));
        let others = [server(Arc::new(500.into())).await, server(Arc::new(202.into())).await];
        let mut config = Config::new(server(first.clone()).await.parse().unwrap());
        config.root_cert = Some(Vec::new());
        let servers = Servers::new(config.clone(), "", None);
        let client = servers.client(config);
        let ask = async || client.send(Request::new(Body::empty())).await.unwrap();
        let watch = ask().await;
        assert_eq!(watch.status(), 200);
        first.store(500, Ordering::Relaxed);
        servers.look(&others).await;
        assert_eq!(ask().await.status(), 202);
        watch.into_body().collect().await.expect("it has ended");
    }
}
