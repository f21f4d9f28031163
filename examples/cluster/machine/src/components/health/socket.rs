//! The Unix socket on which the running process tells `cluster status` what only it knows. A file could not be
//! written on a full disk, and a port may be taken or disabled.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::mem::DropGuard;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use super::{HealthBoard, MachineHealth, observe};

const FILE: &str = "health.sock";
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 256 << 10;

fn remove_socket(path: &Path) {
    // Best effort: the socket may not exist, and the next start replaces one that is left.
    let _ = std::fs::remove_file(path);
}

/// Returns the socket's path through an open directory, which avoids the length limit on socket paths.
fn short_path(dir: &File) -> String {
    format!("/proc/self/fd/{}/{FILE}", dir.as_raw_fd())
}

/// Sends the reported conditions to each client.
pub(crate) async fn serve(dir: &Path, board: &HealthBoard) -> Infallible {
    loop {
        let Err(error) = listen(dir, board).await;
        tracing::debug!(%error, "failed to serve {FILE}, retrying");
        sleep(TIMEOUT).await;
    }
}

async fn listen(dir: &Path, board: &HealthBoard) -> io::Result<Infallible> {
    // The socket of a killed process would make the bind fail.
    let path = dir.join(FILE);
    remove_socket(&path);

    let handle = File::open(dir)?;
    let _cleanup = DropGuard::new(path, |path| remove_socket(&path));
    let listener = UnixListener::bind(short_path(&handle))?;

    loop {
        let (mut client, _) = listener.accept().await?;
        let json = serde_json::to_vec(&board.reported())?;

        // A client that has left or does not read must not stop the server.
        let _ = timeout(TIMEOUT, client.write_all(&json)).await;
    }
}

/// Asks the running process. Returns `None` if nothing listens, as with an earlier release.
///
/// # Errors
/// Fails if the process hangs.
pub(crate) async fn read(dir: &Path) -> Result<Option<MachineHealth>, Failure> {
    observe::within(TIMEOUT, request_health(dir)).await
}

async fn request_health(dir: &Path) -> Result<Option<MachineHealth>, Failure> {
    let handle = File::open(dir)?;
    let Ok(stream) = UnixStream::connect(short_path(&handle)).await else { return Ok(None) };

    let mut json = Vec::new();
    stream.take(MAX_BYTES).read_to_end(&mut json).await?;
    Ok(MachineHealth::parse(&json))
}
