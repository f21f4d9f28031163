//! The standby: a process that answers DNS queries while `cluster` does not run, as a CoreDNS pod would.
//!
//! Its standard input is a socket, on which it receives the DNS sockets and then snapshots of the server's state.
//! It is idle until that socket closes. From then on it serves the last snapshot, until the next `cluster` has
//! fetched the sockets and is ready. The sockets are never closed in between, so no query is refused.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_node_host::daemon::close_inherited_files;
use tokio::io::AsyncReadExt;
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep};

use super::sockets::{DnsSockets, check_peer};
use crate::host::directory::readable_entries;
use crate::host::dns_standby::PROGRAM;

const DRAIN_PERIOD: Duration = Duration::from_secs(1);
/// How long the standby of a node without pods waits for a restart. Other nodes' pods may be using it.
const RESTART_PERIOD: Duration = Duration::from_secs(60);
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The two processes by which a standby starts.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    /// The first process only starts the second and exits, so that `cluster` has no child to reap after an `exec`.
    Detach,
    Serve,
}

impl Stage {
    fn argument(self) -> &'static str {
        match self {
            Self::Detach => "detach",
            Self::Serve => "serve",
        }
    }
}

/// The one-byte message by which a server ends the standby.
#[repr(u8)]
pub(super) enum Dismissal {
    /// The server is ready, and the standby first completes the queries that it has forwarded.
    Retire = b'r',
    /// The standby exits at once.
    Exit = b'x',
}

impl Dismissal {
    fn from_byte(byte: u8) -> Self {
        if byte == Self::Retire as u8 { Self::Retire } else { Self::Exit }
    }

    pub(super) fn send(self, standby: &mut UnixStream) -> io::Result<()> {
        standby.write_all(&[self as u8])
    }
}

/// Runs the standby, if this process was started as one.
pub(crate) fn maybe_run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let program = arguments.next()?;
    if program != PROGRAM {
        return None;
    }

    let stage = arguments.next()?;
    let data_dir = arguments.next()?;
    let result = if stage == Stage::Detach.argument() { detach(&data_dir) } else { run(data_dir.as_ref()) };

    // The error is not printed, because the standby's output goes to `/dev/null`.
    Some(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the command that runs this executable as the given stage of the standby.
pub(super) fn command(stage: Stage, data_dir: &OsStr) -> Command {
    let mut command = Command::new("/proc/self/exe");
    close_inherited_files(&mut command)
        .arg0(PROGRAM)
        .arg(stage.argument())
        .arg(data_dir)
        .current_dir("/")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

fn detach(data_dir: &OsStr) -> Result<(), Failure> {
    rustix::process::setsid()?;
    command(Stage::Serve, data_dir).spawn()?;
    Ok(())
}

fn run(data_dir: &Path) -> Result<(), Failure> {
    rustix::thread::set_name(c"cluster-dns")?;
    let feed = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let sockets = DnsSockets::receive(&feed)?;

    // This blocks for as long as `cluster` serves DNS itself.
    let snapshot = last_snapshot(&feed).ok_or("no snapshot received")?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let connection = runtime.block_on(serve(&snapshot, &sockets, data_dir))?;

    // The peer binds the port as soon as its connection closes, so that is closed last.
    drop(runtime);
    drop(sockets);
    drop(connection);
    Ok(())
}

/// Answers queries while that is needed. Returns the connection of the process that has ended the standby, if any.
async fn serve(
    snapshot: &[u8],
    sockets: &DnsSockets,
    data_dir: &Path,
) -> Result<Option<UnixStream>, Failure> {
    let (udp, tcp) = sockets.register()?;
    let started = Instant::now();
    let abandoned = async {
        while is_needed(data_dir, started.elapsed()) {
            sleep(STATE_POLL_INTERVAL).await;
        }
    };

    let (message, connection) = tokio::select! {
        () = kube_netproxy::internal::dns::serve_snapshot(snapshot, udp, tcp)? => return Ok(None),
        () = abandoned => return Ok(None),
        dismissed = hand_over(sockets) => dismissed?,
    };

    match message {
        Dismissal::Retire => sleep(DRAIN_PERIOD).await,
        Dismissal::Exit => {}
    }
    Ok(Some(connection.into_std()?))
}

fn is_needed(data_dir: &Path, downtime: Duration) -> bool {
    data_dir.exists() && (downtime < RESTART_PERIOD || has_pods(data_dir))
}

/// Returns whether the node has pods that may send queries.
fn has_pods(data_dir: &Path) -> bool {
    if readable_entries(&data_dir.join("sandboxes")).next().is_some() {
        return true;
    }

    // The in-process components have pod directories too, but no sandbox, and UIDs without hyphens like all static
    // pods.
    readable_entries(&data_dir.join("kubelet/pods"))
        .any(|pod| pod.file_name().as_encoded_bytes().contains(&b'-'))
}

/// Reads snapshots until the stream ends, and returns the last complete one.
fn last_snapshot(mut feed: impl Read) -> Option<Vec<u8>> {
    let mut last = None;
    while let Ok(snapshot) = read_snapshot(&mut feed) {
        last = Some(snapshot);
    }
    last
}

/// Reads one snapshot, which is preceded by its length.
fn read_snapshot(feed: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<u32>()];
    feed.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);

    let mut snapshot = Vec::new();
    feed.by_ref().take(length.into()).read_to_end(&mut snapshot)?;

    // The sender may have crashed in the middle of a snapshot.
    if u32::try_from(snapshot.len()) != Ok(length) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(snapshot)
}

/// Sends the sockets to each process that connects, until one replies. Returns the reply and the connection.
async fn hand_over(sockets: &DnsSockets) -> io::Result<(Dismissal, tokio::net::UnixStream)> {
    let listener = UnixListener::from_std(sockets.control.try_clone()?)?;

    loop {
        let (stream, _) = listener.accept().await?;
        let stream = stream.into_std()?;

        // A peer of another user, or one that has already left, must not end the standby.
        if check_peer(&stream).is_err() || sockets.send(&stream).is_err() {
            continue;
        }

        // A process that ends without a reply has failed to start.
        let mut stream = tokio::net::UnixStream::from_std(stream)?;
        if let Ok(message) = stream.read_u8().await {
            return Ok((Dismissal::from_byte(message), stream));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_standby_ends_without_pods_or_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let needed = || [Duration::ZERO, RESTART_PERIOD].map(|downtime| is_needed(dir.path(), downtime));
        let add_pod = |uid| std::fs::create_dir_all(dir.path().join("kubelet/pods").join(uid)).unwrap();
        add_pod("20ca2a9bfb0f105b758dae1fe2f86998");
        assert_eq!(needed(), [true, false]);
        add_pod("20ca2a9b-fb0f-405b-858d-ae1fe2f86998");
        assert_eq!(needed(), [true, true]);
        std::fs::remove_dir_all(dir.path()).unwrap();
        assert_eq!(needed(), [false, false]);
    }

    #[test]
    fn dns_standby_ignores_snapshot_cut_off_by_crash() {
        assert_eq!(last_snapshot(&b"\0\0\0\x01a\0\0\0\x02bc\0\0\0\x09de"[..]), Some(b"bc".to_vec()));
        assert_eq!(last_snapshot(&b"\0\0"[..]), None);
    }
}
