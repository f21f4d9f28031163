//! The least that any proxy over sockets does: two reads and two writes for a request, of which it understands nothing.

use std::net::SocketAddr;
use std::time::Duration;

use examples::cores::Cores;
use tokio::net::{TcpListener, TcpStream};

use super::{ADDRESS, Proxy, time_of_threads};
use crate::Failure;
use crate::netproxy::place::Place;

const THREAD: &str = "relay";

/// Copies bytes on one thread; ends when dropped.
pub(super) struct Relay {
    address: SocketAddr,
    _cores: Cores,
}

impl Relay {
    pub(super) async fn start(place: &Place, server: SocketAddr) -> Result<Self, Failure> {
        let cores = place.run(|| Cores::start(THREAD))??;
        let runtime = cores.runtimes().pop().ok_or("a machine without processors")?;
        let listener = runtime.spawn(TcpListener::bind(SocketAddr::from((ADDRESS, 0)))).await??;
        let address = listener.local_addr()?;
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(copy(client, server));
            }
        });
        Ok(Self { address, _cores: cores })
    }
}

async fn copy(mut client: TcpStream, server: SocketAddr) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

impl Proxy for Relay {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn used(&self) -> Result<Duration, Failure> {
        time_of_threads(THREAD)
    }
}
