//! Binds a listener for a URL.

use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_store::Listener;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;

/// A bound listener with its optional TLS configuration.
#[derive(Debug)]
pub struct BoundListener {
    /// The TCP or Unix socket listener.
    pub listener: Listener,
    /// The TLS configuration, or `None` for plaintext.
    pub tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
}

/// Listens on `http://HOST:PORT`, on `https://HOST:PORT` with `tls`, or on `unix://PATH`, which is accessible
/// only to its owner.
///
/// # Errors
/// Fails if the URL is invalid or the address is in use.
pub async fn listen(url: &str, tls: Option<&Arc<rustls::ServerConfig>>) -> Result<BoundListener, Failure> {
    bind(url, tls).await.map_err(|source| ListenError { url: url.to_owned(), source }.into())
}

#[derive(Debug, thiserror::Error)]
#[error("{url}: {source}")]
struct ListenError {
    url: String,
    source: BindError,
}

/// The reason why a URL cannot be listened on.
#[derive(Debug, thiserror::Error)]
enum BindError {
    #[error("not a URL")]
    NotUrl,
    #[error("expected http, https or unix")]
    UnknownScheme,
    #[error("needs --cert-file, --key-file and --trusted-ca-file")]
    MissingTls,
    #[error(transparent)]
    Io(#[from] io::Error),
}

async fn bind(url: &str, tls: Option<&Arc<rustls::ServerConfig>>) -> Result<BoundListener, BindError> {
    let (scheme, address) = url.split_once("://").ok_or(BindError::NotUrl)?;
    match scheme {
        "http" => Ok(BoundListener { listener: bind_tcp(address).await?, tls: None }),
        "https" => {
            let config = tls.ok_or(BindError::MissingTls)?;
            // The configuration is fixed, so the sender is not kept.
            let (_, tls) = watch::channel(Arc::clone(config));
            Ok(BoundListener { listener: bind_tcp(address).await?, tls: Some(tls) })
        }
        "unix" => {
            let listener = bind_unix(Path::new(address))?;
            fs::set_permissions(address, fs::Permissions::from_mode(0o600))?;
            Ok(BoundListener { listener: listener.into(), tls: None })
        }
        _ => Err(BindError::UnknownScheme),
    }
}

async fn bind_tcp(address: &str) -> io::Result<Listener> {
    Ok(TcpListener::bind(address.trim_end_matches('/')).await?.into())
}

/// Binds a Unix socket. A stale socket left by a killed process is replaced, but a socket that is being
/// served, or any other kind of file, is not.
pub(crate) fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|data| data.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    // A datagram socket tells a bound stream socket from a stale one without waiting in its backlog.
    if is_socket && UnixDatagram::unbound()?.connect(path).is_err_and(is_refused) {
        fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn listen_replaces_stale_socket_but_not_regular_file() {
        let dir = tempfile::tempdir().expect("a folder");
        let url = |name: &str| format!("unix://{}", dir.path().join(name).display());
        drop(listen(&url("left"), None).await.expect("a socket"));
        let bound = listen(&url("left"), None).await.expect("another socket");
        assert!(bound.tls.is_none());
        assert!(listen(&url("left"), None).await.is_err(), "it is being served");
        let mode = fs::metadata(dir.path().join("left")).expect("a socket").permissions().mode();
        assert_eq!(mode & 0o077, 0, "nobody else opens it");
        fs::write(dir.path().join("other"), "precious").expect("written");
        assert!(listen(&url("other"), None).await.is_err());
        assert_eq!(fs::read(dir.path().join("other")).expect("a file"), b"precious");
        for invalid in ["127.0.0.1:0", "ftp://127.0.0.1:0", "https://127.0.0.1:0"] {
            assert!(listen(invalid, None).await.is_err(), "{invalid}");
        }
    }
}
