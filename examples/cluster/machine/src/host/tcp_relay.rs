//! Relays the connections of a TCP listener to another address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Relays each connection to `target`. Those beyond `max_connections` wait in the listener's backlog.
pub(crate) async fn serve(listener: TcpListener, target: SocketAddr, max_connections: usize) -> ! {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < max_connections => match accepted {
                Ok((client, _)) => {
                    connections.spawn(relay(client, target));
                }
                Err(error) => {
                    // An error such as `EMFILE` persists, so an immediate retry would spin.
                    tracing::debug!(%error, "failed to accept a connection for {target}, retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            // A failed relay closes its connection, which is how its client learns of the failure.
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn relay(mut client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
