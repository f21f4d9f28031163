//! Logs why a control plane container has exited, because `kubectl logs` does not work while the API server
//! is down.

use std::convert::Infallible;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::time::Duration;

use kube_ctrl_informer::next_poll;
use kube_node::seam::{ContainerFilter, ContainerState, ContainerStatus, Runtime};
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use super::Role;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of bytes read from the end of a log.
const TAIL_BYTES: u64 = 4096;

/// Logs every later crash of a control plane container, with the last line of its log.
pub(super) async fn report(runtime: &dyn Runtime) -> Infallible {
    let mut reported = failed_containers(runtime).await.unwrap_or_default();
    loop {
        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
        let Some(current) = failed_containers(runtime).await else { continue };

        for container in &current {
            if reported.iter().any(|old| old.id == container.id) {
                continue;
            }

            let role = &container.name;
            let code = container.exit_code;
            let log = &container.log_path;
            let cause = last_line(log).await.unwrap_or_else(|_| container.message.clone());
            tracing::error!(log = %log.display(), "{role} exited with code {code}: {cause}");
        }

        reported = current;
    }
}

/// Returns `None` if the runtime cannot list its containers.
async fn failed_containers(runtime: &dyn Runtime) -> Option<Vec<ContainerStatus>> {
    let exited = ContainerFilter { state: Some(ContainerState::Exited), ..Default::default() };
    let mut all = match runtime.containers(&exited).await {
        Ok(all) => all,
        Err(error) => {
            tracing::debug!(%error, "failed to list the exited containers, retrying");
            return None;
        }
    };

    all.retain(|container| container.exit_code != 0 && Role::from_name(&container.name).is_some());
    Some(all)
}

async fn last_line(log: &Path) -> io::Result<String> {
    let mut file = tokio::fs::File::open(log).await?;
    let length = file.metadata().await?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES))).await?;

    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail).await?;
    let text = String::from_utf8_lossy(&tail);
    let line = text.lines().last().unwrap_or_default();

    // Skip the timestamp, stream and tag fields of the CRI log format.
    let message = line.splitn(4, ' ').nth(3).unwrap_or_default();
    Ok(message.to_owned())
}
