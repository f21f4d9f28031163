//! systemd detection and `sd_notify` support.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

/// Whether this host was booted with systemd.
pub fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Sends a state such as `READY=1` to systemd, if it started this process with `Type=notify`.
pub fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    if let Err(error) = address.and_then(|to| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &to)) {
        tracing::warn!(%error, "sd_notify failed");
    }
}
