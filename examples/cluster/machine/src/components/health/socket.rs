//! The Unix socket on which the running process tells `cluster status` what only it knows. A file could not be
//! written on a full disk, and a port may be taken or disabled.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use super::{HealthBoard, MachineHealth, observe};

const FILE: &str = "health.sock";
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 256 << 10;

/// Removes the socket when it is dropped.
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Best effort: the next start replaces a socket that is left.
        let _ = std::fs::remove_file(&self.0);
    }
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
    drop(SocketFile(dir.join(FILE)));
    let handle = File::open(dir)?;
    let _file = SocketFile(dir.join(FILE));
    let listener = UnixListener::bind(short_path(&handle))?;

    loop {
        let (mut client, _) = listener.accept().await?;
        let json = serde_json::to_vec(&board.reported())?;
        drop(timeout(TIMEOUT, client.write_all(&json)).await);
    }
}

/// Asks the running process. Returns `None` if nothing listens, as with an earlier release.
///
/// # Errors
/// Fails if the process hangs.
pub(crate) async fn read(dir: &Path) -> Result<Option<MachineHealth>, Failure> {
    let request = async {
        let handle = File::open(dir)?;
        let mut json = Vec::new();
        let Ok(stream) = UnixStream::connect(short_path(&handle)).await else { return Ok(None) };
        stream.take(MAX_BYTES).read_to_end(&mut json).await?;
        Ok::<_, Failure>(MachineHealth::parse(&json))
    };
    observe::within(TIMEOUT, request).await
}
