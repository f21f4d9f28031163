//! A plain TCP relay as the baseline for any socket proxy: two reads and two writes per request, with no parsing.

use std::net::SocketAddr;
use std::time::Duration;

use kube_cluster_compose::cores::PerCoreRuntimes;
use tokio::net::{TcpListener, TcpStream};

use super::{ADDRESS, ClientProtocol, ProxyUnderTest, cpu_time_of_threads};
use crate::Failure;
use crate::netproxy::netns::NetNamespace;

const THREAD: &str = "relay";

/// A single-threaded TCP relay, which stops on drop.
pub(super) struct TcpRelay {
    address: SocketAddr,
    _cores: PerCoreRuntimes,
}

impl TcpRelay {
    pub(super) async fn start(netns: &NetNamespace, server: SocketAddr) -> Result<Self, Failure> {
        let cores = netns.run(|| PerCoreRuntimes::start(THREAD))??;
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

impl ProxyUnderTest for TcpRelay {
    fn address(&self, _: &ClientProtocol) -> SocketAddr {
        self.address
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        cpu_time_of_threads(THREAD)
    }
}
