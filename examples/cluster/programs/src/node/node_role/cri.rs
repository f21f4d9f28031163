//! The embedded runtime's CRI socket.

use std::fs::{File, Permissions};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use futures::future::BoxFuture;
use kube_cluster_compose::Failure;
use kube_node::Clock;
use kube_node::adapter::cri::CriServer;
use kube_node::runtime::embedded::EmbeddedRuntime;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

/// The CRI socket's file name in the data directory.
pub const SOCKET: &str = "cri.sock";

/// Returns a CRI server for the embedded runtime in `dir`.
pub fn server(dir: &Path, runtime: &EmbeddedRuntime) -> CriServer {
    CriServer::new(Arc::new(runtime.clone()), Clock::system()).with_image_dir(dir)
}

/// Binds the CRI socket in `dir`, which this process owns and other users cannot access. The returned future
/// serves until it is dropped.
pub async fn listen(dir: &Path, server: CriServer) -> Result<BoxFuture<'static, ()>, Failure> {
    let socket = bind(dir).map_err(|error| format!("listen on {}: {error}", dir.join(SOCKET).display()))?;

    // The second address is tried only if the first cannot be bound.
    let loopback = [
        SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0),
        SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 0),
    ];
    let streams = TcpListener::bind(&loopback[..])
        .await
        .map_err(|error| format!("listen on loopback for CRI streams: {error}"))?;

    Ok(Box::pin(async move {
        if let Err(error) = server.serve(socket, streams, CancellationToken::new()).await {
            tracing::error!(%error, "the CRI server failed; {SOCKET} is not served until a restart");
        }
    }))
}

/// Binds through `/proc/self/fd`, so that a long directory path does not exceed the socket path limit.
fn bind(dir: &Path) -> io::Result<UnixListener> {
    let dir = File::open(dir)?;
    let path = format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd());
    let _may_not_exist = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cri_socket_is_owner_only_and_replaces_stale_socket() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("long".repeat(40));
        fs::create_dir(&dir).unwrap();
        drop(bind(&dir).unwrap());
        let _listener = bind(&dir).unwrap();
        assert_eq!(fs::metadata(dir.join(SOCKET)).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
