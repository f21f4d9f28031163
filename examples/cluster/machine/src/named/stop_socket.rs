//! The socket on which `cluster stop` asks a node's kubelet to stop its pods.
//!
//! The client sends the longest grace period in milliseconds, and the kubelet closes its side when the pods have
//! stopped. They stay stopped for as long as the client stays connected, so an interrupted command leaves a
//! node that works.

use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use kube_cluster_compose::Failure;
use kube_node::seam::{ShutdownEvent, ShutdownHold, ShutdownSource};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::OwnedReadHalf;
use tokio::net::{UnixListener, UnixStream};

use super::layout::below;
use crate::host::rootless::process::Process;

const DIRECTORY: &str = "/run/cluster";
const SOCKET: &str = "/run/cluster/stop.sock";

/// The connection that keeps a node's pods stopped.
pub(super) struct StoppedPods {
    _connection: UnixStream,
}

/// Stops all but the static pods of the node whose first process is `init`.
pub(super) async fn stop_pods(init: &Process, max_grace_period: Duration) -> Result<StoppedPods, Failure> {
    let mut connection = UnixStream::connect(below(init.proc_dir().join("root"), SOCKET)).await?;
    connection.write_u64(max_grace_period.as_millis().try_into().unwrap_or(u64::MAX)).await?;

    let _closed = connection.read(&mut [0]).await?;
    Ok(StoppedPods { _connection: connection })
}

/// The kubelet's side of the socket.
pub(super) struct StopSocket;

#[async_trait]
impl ShutdownSource for StopSocket {
    async fn follow(&self, _needed: Duration) -> kube_node::Result<BoxStream<'static, ShutdownEvent>> {
        let listener = listen().map_err(kube_node::Error::io(format!("listen on {SOCKET}")))?;
        let events = stream::unfold(Server { listener, client: None }, async |mut server| {
            let event = server.next_event().await.ok()?;
            Some((event, server))
        });
        Ok(events.boxed())
    }
}

fn listen() -> io::Result<UnixListener> {
    fs::create_dir_all(DIRECTORY)?;
    let _absent = fs::remove_file(SOCKET);
    UnixListener::bind(SOCKET)
}

struct Server {
    listener: UnixListener,
    client: Option<OwnedReadHalf>,
}

impl Server {
    async fn next_event(&mut self) -> io::Result<ShutdownEvent> {
        if let Some(mut client) = self.client.take() {
            let _disconnected = client.read_u8().await;
            return Ok(ShutdownEvent::CalledOff);
        }

        let (connection, _) = self.listener.accept().await?;
        let (mut client, reply) = connection.into_split();
        let max_grace_period = Duration::from_millis(client.read_u64().await?);

        self.client = Some(client);
        Ok(ShutdownEvent::Stops { hold: ShutdownHold::new(reply), max_grace_period })
    }
}
