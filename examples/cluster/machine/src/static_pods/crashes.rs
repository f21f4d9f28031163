//! Why a role has exited, for the time when there is no API server that `kubectl logs` could ask.

use std::convert::Infallible;
use std::io;
use std::io::SeekFrom;
use std::path::Path;
use std::time::Duration;

use kube_node::seam::{ContainerFilter, ContainerState, ContainerStatus, Runtime};
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use super::ROLES;

const PERIOD: Duration = Duration::from_secs(1);
/// How much of the end of a log is read, in bytes.
const TAIL: u64 = 4096;

/// Logs each failure of a role's container from now on, with the last line of its log.
pub(super) async fn report(runtime: &dyn Runtime) -> Infallible {
    let mut known = failed(runtime).await;
    loop {
        tokio::time::sleep(PERIOD).await;
        let now = failed(runtime).await;
        for container in now.iter().filter(|container| known.iter().all(|old| old.id != container.id)) {
            let (role, code, log) = (&container.name, container.exit_code, &container.log_path);
            let cause = last_line(log).await.unwrap_or_else(|_| container.message.clone());
            tracing::error!(log = %log.display(), "{role} exited with code {code}: {cause}");
        }
        known = now;
    }
}

async fn failed(runtime: &dyn Runtime) -> Vec<ContainerStatus> {
    let exited = ContainerFilter { state: Some(ContainerState::Exited), ..Default::default() };
    let mut all = runtime.containers(&exited).await.unwrap_or_default();
    all.retain(|container| container.exit_code != 0 && ROLES.contains(&container.name.as_str()));
    all
}

async fn last_line(log: &Path) -> io::Result<String> {
    let (mut file, mut tail) = (tokio::fs::File::open(log).await?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata().await?.len().saturating_sub(TAIL))).await?;
    file.take(TAIL).read_to_end(&mut tail).await?;
    // After the time, the stream and the tag.
    let text = String::from_utf8_lossy(&tail);
    Ok(text.lines().last().and_then(|line| line.splitn(4, ' ').nth(3)).unwrap_or_default().to_owned())
}
