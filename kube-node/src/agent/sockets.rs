//! Detects whether another kubelet serves the sockets in the kubelet's root directory.

use std::path::Path;

use crate::host::rpc;

const SOCKETS: [&str; 2] = ["device-plugins/kubelet.sock", "pod-resources/kubelet.sock"];

/// Returns whether another process listens on one of the sockets. Binding them would unlink them and
/// disconnect that kubelet's device plugins.
pub(super) async fn are_in_use(root: &Path) -> bool {
    for relative_path in SOCKETS {
        // A socket file outlives its process, so only a connection shows that it is in use.
        let socket = root.join(relative_path);
        if rpc::connect(&socket).await.is_ok() {
            tracing::warn!(
                socket = %socket.display(),
                "another kubelet serves this socket; this node gets no device plugins or DRA drivers"
            );
            return true;
        }
    }
    false
}
