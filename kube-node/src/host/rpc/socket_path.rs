//! Unix sockets whose paths do not fit in a socket address.
//!
//! A plugin chooses a socket name that fits below `/var/lib/kubelet`, but the kubelet's root directory may
//! have a longer path on the host.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use kube_node_host::safe_dir::proc_fd_path;
use tokio::net::UnixStream;

/// The longest path that a socket address holds on Linux.
const MAX_PATH_BYTES: usize = 107;

/// A path to a socket that fits in a socket address, however long the path of its directory is.
pub(crate) struct ShortSocketPath {
    path: PathBuf,
    /// The open directory that `path` leads through, if it is an alias.
    _dir: Option<File>,
}

impl ShortSocketPath {
    pub(crate) fn new(socket: &Path) -> io::Result<Self> {
        if socket.as_os_str().len() <= MAX_PATH_BYTES {
            return Ok(Self { path: socket.to_owned(), _dir: None });
        }

        let (Some(dir), Some(name)) = (socket.parent(), socket.file_name()) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let dir = File::open(dir)?;
        Ok(Self { path: PathBuf::from(proc_fd_path(&dir)).join(name), _dir: Some(dir) })
    }

    pub(crate) fn as_path(&self) -> &Path {
        &self.path
    }
}

/// Connects to a socket with a path of any length.
pub(crate) async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let short = ShortSocketPath::new(socket)?;
    UnixStream::connect(short.as_path()).await
}
