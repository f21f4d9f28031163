//! A node's way to whichever API server works, without a load balancer.
//!
//! The server in use is asked whether it is ready. Waiting for a request to fail would not do: a machine without power closes no
//! connection, and a server without its store keeps its watches open.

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
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::cli::{Failure, reach};

/// How long a server may take to say that it is ready.
const PATIENCE: Duration = Duration::from_secs(3);
/// After so many looks without an answer, connections are made anew.
const OUTAGE: u8 = 2;

/// The API servers of a cluster, of which one is in use.
#[derive(Clone)]
pub(super) struct Servers {
    /// Of the server that was joined.
    first: Arc<Config>,
    /// With what ends the requests to it.
    used: Arc<Mutex<(Uri, CancellationToken)>>,
    /// How many looks in a row it has not been ready at.
    misses: Arc<AtomicU8>,
    /// The client that has asked it, with its connection.
    probe: Arc<Mutex<Option<(Uri, Client)>>>,
}

impl Servers {
    /// Begins with `first`, unless only one of the `others` is ready.
    pub(super) async fn new(first: Config, others: &[String]) -> Self {
        let used = Arc::new(Mutex::new((first.cluster_url.clone(), CancellationToken::new())));
        let servers = Self { first: Arc::new(first), used, misses: Arc::default(), probe: Arc::default() };
        servers.look(others).await;
        servers
    }

    /// A client with these credentials. What is under way when its server is left ends, and is not sent again.
    pub(super) fn client(&self, config: Config) -> Client {
        let (servers, mut made) = (self.clone(), None::<(Uri, Client)>);
        let send = move |request: Request<Body>| {
            let (url, left) = servers.used.lock().clone();
            let kept = made.take().filter(|(of, _)| *of == url);
            let client = kept.map_or_else(|| connect(&config, &url), |(_, client)| Ok(client));
            made = client.as_ref().ok().map(|client| (url.clone(), client.clone()));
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
    pub(super) async fn look(&self, others: &[String]) {
        let used = self.used.lock().0.clone();
        let mut others: Vec<Uri> = others.iter().filter_map(|url| url.parse().ok()).collect();
        others.push(self.first.cluster_url.clone());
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
        let kept = self.probe.lock().take_if(|(of, _)| *of == url).map(|(_, client)| client);
        let client = kept.or_else(|| connect(&self.first, &url).ok())?;
        let request = Request::get("/readyz").body(Body::empty()).ok()?;
        let answer = tokio::time::timeout(PATIENCE, client.send(request)).await.ok()?.ok()?;
        answer.status().is_success().then(|| self.probe.lock().insert((url, client)).0.clone())
    }
}

fn connect(config: &Config, url: &Uri) -> kube::Result<Client> {
    let mut config = config.clone();
    config.cluster_url = url.clone();
    config.headers.retain(|(name, _)| name != http::header::USER_AGENT);
    config.headers.push(reach::user_agent("kubelet"));
    // A node may have the address of a former server by now, and a certificate for it. None gets one for this name.
    if url.authority().is_some_and(|address| address.as_str().parse::<SocketAddr>().is_ok()) {
        config.tls_server_name = Some("kubernetes.default.svc".into());
    }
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
        let servers = Servers::new(config.clone(), &others).await;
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
