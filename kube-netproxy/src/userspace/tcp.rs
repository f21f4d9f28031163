//! Proxies TCP connections to endpoints.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::UserspaceConfig;
use super::balancer::{Attempt, RoundRobinBalancer};

/// How often a failing `accept` is retried within one [`UserspaceConfig::connect_timeout`].
const ACCEPT_RETRIES_PER_TIMEOUT: u32 = 100;

/// Accepts connections until `shutdown`. Established connections stay open.
pub(super) async fn serve(
    listener: TcpListener,
    balancer: Arc<Mutex<RoundRobinBalancer>>,
    permits: Arc<Semaphore>,
    config: UserspaceConfig,
    shutdown: CancellationToken,
) {
    shutdown.run_until_cancelled(accept_connections(listener, balancer, permits, config)).await;
}

async fn accept_connections(
    listener: TcpListener,
    balancer: Arc<Mutex<RoundRobinBalancer>>,
    permits: Arc<Semaphore>,
    config: UserspaceConfig,
) {
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            // `accept` usually fails because of the file descriptor limit, so back off until other
            // connections have closed.
            Err(error) => {
                tracing::debug!(%error, "failed to accept connection");
                tokio::time::sleep(config.connect_timeout / ACCEPT_RETRIES_PER_TIMEOUT).await;
                continue;
            }
        };

        // The permit is acquired after accepting, since otherwise every idle listener would hold one. Further
        // connections wait in the listen backlog meanwhile.
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let balancer = balancer.clone();
        let config = config.clone();
        tokio::spawn(async move {
            proxy_connection(stream, client, &balancer, &config).await;
            drop(permit);
        });
    }
}

async fn proxy_connection(
    mut client: TcpStream,
    peer: SocketAddr,
    balancer: &Mutex<RoundRobinBalancer>,
    config: &UserspaceConfig,
) {
    let Some(mut endpoint) = connect(peer, balancer, config).await else {
        // Closing with a TCP reset is the closest equivalent to refusing the connection.
        let _ = client.set_zero_linger();
        return;
    };

    // Either side may close or reset the connection at any time, so errors are not worth reporting.
    let _ = client.set_nodelay(true);
    let _ = endpoint.set_nodelay(true);
    let _ = copy_bidirectional(&mut client, &mut endpoint).await;
}

/// Connects to an endpoint, trying each at most once.
async fn connect(
    peer: SocketAddr,
    balancer: &Mutex<RoundRobinBalancer>,
    config: &UserspaceConfig,
) -> Option<TcpStream> {
    let attempts = balancer.lock().len();
    for failures in 0..attempts {
        let attempt = if failures == 0 { Attempt::First } else { Attempt::Retry };
        let backend = balancer.lock().pick(peer.ip(), Instant::now(), attempt)?;
        match timeout(config.connect_timeout, TcpStream::connect((backend.address, backend.port))).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => tracing::debug!(%backend, %error, "failed to connect to endpoint"),
            Err(_) => tracing::debug!(%backend, "timed out connecting to endpoint"),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::{Frontend, FrontendAction, Masquerade};

    #[tokio::test]
    async fn idle_userspace_listener_holds_no_connection_permit() {
        let frontend = Frontend {
            service: "a/b:".into(),
            target: FrontendAction::Reject,
            local: None,
            affinity: None,
            masquerade: Masquerade::Outside,
        };
        let balancer = Arc::new(Mutex::new(RoundRobinBalancer::new(frontend.into())));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let permits = Arc::new(Semaphore::new(1));

        let serving =
            serve(listener, balancer, permits.clone(), UserspaceConfig::default(), CancellationToken::new());
        let mut serving = pin!(serving);
        assert!(futures::poll!(&mut serving).is_pending());
        assert_eq!(permits.available_permits(), 1);
    }
}
