//! Binds listeners to the URLs given in flags.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::{fs, io};

use kube_cluster_compose::Failure;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::CancellationToken;

use super::flags::{BindAddress, EtcdSettings};
use super::{flags, tls};
use crate::storage::etcd_member::bind_unix;

/// The listen backlog: the maximum number of connections waiting to be accepted.
const BACKLOG: u32 = 1024;

/// A bound listener with its TLS configuration and socket file.
pub(crate) struct ListenerWithTls {
    pub(crate) listener: kube_store::Listener,
    /// The TLS configuration, or `None` for plaintext.
    pub(crate) tls: Option<tls::TlsConfigReceiver>,
    /// The Unix socket file's guard, which must be kept as long as the listener is in use.
    pub(crate) file: Option<SocketFile>,
}

/// A Unix socket file that is removed on drop, as in etcd.
pub(crate) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another process may already have removed the file.
        let _ = fs::remove_file(&self.0);
    }
}

/// Binds all URLs up front, so that an address in use is reported immediately.
///
/// `tls_files` is called only if a URL uses TLS, so it may fail if no certificate is configured.
pub(super) fn listen(
    settings: &EtcdSettings,
    urls: &[String],
    tls_files: fn(&EtcdSettings) -> Result<tls::TlsFiles, Failure>,
    shutdown: &CancellationToken,
) -> Result<Vec<ListenerWithTls>, Failure> {
    let mut listeners = Vec::new();
    let mut shared_tls = None;
    for url in urls {
        let address = flags::address(url)?;
        let (listener, file) = bind(address.bind_address, settings.socket_reuse_port)
            .map_err(|error| format!("{url}: {error}"))?;
        if settings.private_sockets
            && let Some(SocketFile(path)) = &file
        {
            fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        }

        // All TLS listeners share one configuration, and so one task that reloads it.
        if address.is_secure && shared_tls.is_none() {
            shared_tls = Some(tls::watch_server(tls_files(settings)?, shutdown.clone())?);
        }
        let tls = if address.is_secure { shared_tls.clone() } else { None };
        listeners.push(ListenerWithTls { listener, tls, file });
    }
    Ok(listeners)
}

fn bind(
    bind_address: BindAddress,
    reuse_port: bool,
) -> io::Result<(kube_store::Listener, Option<SocketFile>)> {
    match bind_address {
        BindAddress::Tcp(address) => Ok((bind_tcp(address, reuse_port)?.into(), None)),
        BindAddress::Unix(path) => Ok((bind_unix(&path)?.into(), Some(SocketFile(path)))),
    }
}

fn bind_tcp(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Allows rebinding a port that a process has just released.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_file_is_removed_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let (_, file) = bind(BindAddress::Unix(path.clone()), false).unwrap();
        assert!(path.exists());
        drop(file);
        assert!(!path.exists());
    }
}
