//! The files that the supervisor maintains.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::kubeconfig;

use crate::named::NamedCluster;
use crate::named::layout::{LogFiles, PROGRAM};

const PROGRAM_MODE: u32 = 0o755;
const MAX_LOG_BYTES: u64 = 16 << 20;
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Copies this executable to the nodes' file system, with the owner and mode that it has in an image. Through a hard
/// link, a pod with a `hostPath` volume could change the original.
pub(super) fn install_program(dir: &Path) -> io::Result<()> {
    let source = std::env::current_exe()?;
    let target = dir.join(PROGRAM);
    let own = fs::metadata(&source)?;
    let modified = own.modified()?;

    // A copy gets the original's modification time last, so an incomplete one never counts as current.
    let is_current = fs::metadata(&target)
        .is_ok_and(|copy| copy.len() == own.len() && copy.modified().ok() == Some(modified));
    if is_current {
        return Ok(());
    }

    // The nodes have hard links to an earlier copy, so it is unlinked and not overwritten. There may be none.
    let _ = fs::remove_file(&target);
    fs::copy(&source, &target)?;
    let copy = File::open(&target)?;
    copy.set_permissions(Permissions::from_mode(PROGRAM_MODE))?;
    copy.sync_all()?;
    copy.set_modified(modified)
}

/// Copies the first node's kubeconfig, with the API server's address on the host.
pub(super) fn write_kubeconfig(cluster: &NamedCluster, api_port: u16) -> Result<(), Failure> {
    let first = cluster.nodes().into_iter().next().ok_or("the cluster has no node")?;
    let text = fs::read_to_string(first.data_dir().join("admin.kubeconfig"))?;
    let address = SocketAddr::new(cluster.spec().api_ip(), api_port);

    let lines = text.lines().map(|line| match line.split_once(" server: ") {
        Some((indent, _)) => format!("{indent} server: https://{address}\n"),
        None => format!("{line}\n"),
    });
    Ok(kubeconfig::replace(&cluster.kubeconfig(), &lines.collect::<String>())?)
}

/// Returns once the open directory has been deleted, after which no command could stop the cluster.
pub(super) async fn wait_until_deleted(dir: File) {
    while !dir.metadata().is_ok_and(|dir| dir.nlink() == 0) {
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// Copies and truncates each log that has grown too large, since its writers keep it open.
pub(super) async fn rotate_logs(cluster: NamedCluster) {
    loop {
        for logs in &cluster.logs() {
            if fs::metadata(&logs.current).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
                rotate(logs).await;
            }
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

async fn rotate(logs: &LogFiles) {
    // The log is truncated even without a copy, since that frees space on a full disk.
    if let Err(error) = tokio::fs::copy(&logs.current, &logs.previous).await {
        tracing::debug!(%error, log = %logs.current.display(), "failed to copy a log, so its lines are lost");
    }
    if let Err(error) = File::options().write(true).truncate(true).open(&logs.current) {
        tracing::debug!(%error, log = %logs.current.display(), "failed to truncate a log");
    }
}
