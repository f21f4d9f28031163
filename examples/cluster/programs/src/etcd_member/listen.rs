//! Listening where a URL says.

use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_store::Listener;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;

/// An address that is listened at.
#[derive(Debug)]
pub struct Place {
    /// Where connections come from.
    pub listener: Listener,
    /// What is shown there; nothing without TLS.
    pub tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
}

/// Listens at `http://HOST:PORT`, at `https://HOST:PORT` with `tls`, or at the file of `unix://PATH`, which only its owner can open.
///
/// # Errors
/// If the address is taken or makes no sense.
pub async fn listen(url: &str, tls: Option<&Arc<rustls::ServerConfig>>) -> Result<Place, Failure> {
    let failed = |error: io::Error| format!("{url}: {error}");
    let (scheme, address) = url.split_once("://").ok_or_else(|| format!("{url}: not a URL"))?;
    let tls = match (scheme, tls) {
        ("https", Some(tls)) => Some(watch::channel(Arc::clone(tls)).1),
        ("https", None) => {
            return Err(format!("{url}: needs --cert-file, --key-file and --trusted-ca-file").into());
        }
        ("http" | "unix", _) => None,
        _ => return Err(format!("{url}: expected http, https or unix").into()),
    };
    let listener = match scheme {
        "unix" => bind_file(Path::new(address)).map_err(failed)?.into(),
        _ => TcpListener::bind(address.trim_end_matches('/')).await.map_err(failed)?.into(),
    };
    Ok(Place { listener, tls })
}

/// What a process has left that was killed is replaced; a file that was made for something else is not.
fn bind_file(path: &Path) -> io::Result<UnixListener> {
    if fs::symlink_metadata(path).is_ok_and(|data| data.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_that_was_left_is_replaced_and_another_file_is_not() {
        let dir = tempfile::tempdir().expect("a folder");
        let url = |name: &str| format!("unix://{}", dir.path().join(name).display());
        drop(listen(&url("left"), None).await.expect("a socket"));
        let place = listen(&url("left"), None).await.expect("another socket");
        assert!(place.tls.is_none());
        let mode = fs::metadata(dir.path().join("left")).expect("a socket").permissions().mode();
        assert_eq!(mode & 0o077, 0, "nobody else opens it");
        fs::write(dir.path().join("other"), "precious").expect("written");
        assert!(listen(&url("other"), None).await.is_err());
        for wrong in ["127.0.0.1:0", "ftp://127.0.0.1:0", "https://127.0.0.1:0"] {
            assert!(listen(wrong, None).await.is_err(), "{wrong}");
        }
    }
}
