//! The server's side of the [standby](super::standby): takes over from the previous one, and feeds the next.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::sockets::{DnsSockets, check_peer, control_address};
use super::standby::{self, Dismissal, Stage};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The DNS sockets, and the standby that answers on them until this process is ready.
pub(super) struct Handover {
    pub(super) sockets: DnsSockets,
    /// The connection to the standby of the previous process, if the sockets come from one.
    pub(super) predecessor: Option<UnixStream>,
}

impl Handover {
    /// Fetches the sockets from a standby, or binds them.
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        spawn_blocking(move || Self::open_blocking(address)).await?
    }

    fn open_blocking(address: SocketAddr) -> io::Result<Self> {
        let Ok((sockets, predecessor)) = connect() else {
            let control = UnixListener::bind_addr(&control_address()?)?;
            return Ok(Self { sockets: DnsSockets::bind(address, control)?, predecessor: None });
        };

        if sockets.udp.local_addr()? == address {
            return Ok(Self { sockets, predecessor: Some(predecessor) });
        }

        // The standby listens on another address, so only its control socket is of use.
        terminate(predecessor)?;
        let DnsSockets { udp, tcp, control } = sockets;
        drop(udp);
        drop(tcp);
        Ok(Self { sockets: DnsSockets::bind(address, control)?, predecessor: None })
    }

    /// Replaces the standby once the server is ready, and keeps the new one running and up to date until the
    /// server has stopped.
    pub(super) async fn run(self, mut snapshots: watch::Receiver<Vec<u8>>, data_dir: PathBuf) {
        // The first snapshot shows that the server is ready. The channel closes when the server stops.
        if snapshots.changed().await.is_err() {
            return;
        }

        if let Some(mut predecessor) = self.predecessor {
            // The write fails only if the standby has already ended.
            let _ = Dismissal::Retire.send(&mut predecessor);
        }

        while let Err(error) = feed(&self.sockets, &mut snapshots, &data_dir).await {
            tracing::warn!(%error, "the standby of cluster DNS has failed, starting another");

            let server_stopped = async { while snapshots.changed().await.is_ok() {} };
            if tokio::time::timeout(RESTART_DELAY, server_stopped).await.is_ok() {
                return;
            }
        }
    }
}

/// Whether a standby, of any user, holds the DNS port in this network namespace.
pub(crate) fn has_standby() -> bool {
    control_address().and_then(|address| UnixStream::connect_addr(&address)).is_ok()
}

/// Ends the standby that an earlier process has left, if there is one.
pub(crate) async fn stop_standby() -> io::Result<()> {
    spawn_blocking(|| match connect() {
        Ok((_sockets, standby)) => terminate(standby),
        // No standby of this user is running.
        Err(_) => Ok(()),
    })
    .await?
}

/// Connects to the running standby, and receives its sockets. Blocks the thread.
fn connect() -> io::Result<(DnsSockets, UnixStream)> {
    let stream = UnixStream::connect_addr(&control_address()?)?;
    check_peer(&stream)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;

    let sockets = DnsSockets::receive(&stream)?;
    Ok((sockets, stream))
}

/// Tells a standby to exit, and waits until it has closed its sockets. Blocks the thread.
fn terminate(mut standby: UnixStream) -> io::Result<()> {
    Dismissal::Exit.send(&mut standby)?;
    standby.read_to_end(&mut Vec::new())?;
    Ok(())
}

/// Starts a standby, and sends it snapshots until there are no more.
async fn feed(
    sockets: &DnsSockets,
    snapshots: &mut watch::Receiver<Vec<u8>>,
    data_dir: &Path,
) -> io::Result<()> {
    let mut stream = spawn_standby(sockets, data_dir).await?;
    loop {
        let snapshot = snapshots.borrow_and_update().clone();
        let length = u32::try_from(snapshot.len()).map_err(io::Error::other)?;
        stream.write_u32(length).await?;
        stream.write_all(&snapshot).await?;

        tokio::select! {
            changed = snapshots.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
            }
            // The standby never writes, so this read ends only when it exits.
            _ = stream.read_u8() => return Err(io::Error::other("it has ended")),
        }
    }
}

/// Starts a standby that shares `sockets`, and returns the connection to its standard input.
async fn spawn_standby(sockets: &DnsSockets, data_dir: &Path) -> io::Result<tokio::net::UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    sockets.send(&ours)?;

    // The standby runs in `/`, so it needs an absolute path.
    let data_dir = std::path::absolute(data_dir)?;
    let mut command = standby::command(Stage::Detach, data_dir.as_os_str());
    spawn_blocking(move || command.stdin(OwnedFd::from(theirs)).status()).await??;

    ours.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(ours)
}
