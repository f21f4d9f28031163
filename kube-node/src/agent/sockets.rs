//! The sockets in the kubelet's directory, which another kubelet may be serving.

use std::path::Path;

use tokio::net::UnixStream;

const SOCKETS: [&str; 2] = ["device-plugins/kubelet.sock", "pod-resources/kubelet.sock"];

/// Whether somebody listens on them. Serving them would remove them, and take that kubelet's device plugins away.
pub(super) async fn are_taken(root: &Path) -> bool {
    for socket in SOCKETS.map(|socket| root.join(socket)) {
        if UnixStream::connect(&socket).await.is_ok() {
            tracing::warn!(socket = %socket.display(), "another kubelet serves this socket; this node gets no device plugins or DRA drivers");
            return true;
        }
    }
    false
}
