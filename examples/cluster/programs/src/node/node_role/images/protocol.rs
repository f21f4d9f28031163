//! The protocol between `cluster image` and a node, on `images.sock` in the owner-only data directory. The
//! client sends one JSON line, followed by the archive for a load request, and the node replies with JSON
//! lines.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use kube_node::seam::ImageStatus;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageRequest {
    List,
    Remove(String),
    /// Like `Remove`, but the reply for an unknown image is an empty list.
    RemoveIfPresent(String),
    /// Loads the archive that follows the request. The path is its original file name.
    Load(PathBuf),
    /// Loads the OCI layout at this absolute path.
    LoadFolder(PathBuf),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageReply {
    /// Progress in bytes: archive data received, layer data extracted, and total layer data to extract.
    Progress { received: u64, extracted: u64, layers: u64 },
    /// The final reply on success: the images that were listed, loaded or removed.
    Images(Vec<ImageStatus>),
    /// The final reply on failure.
    Error(String),
}

/// Calls `f` with a path to `images.sock` in `dir` that fits the socket path limit, however long `dir` is.
pub fn with_socket_path<T>(dir: &Path, f: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let dir_file = File::open(dir)?;
    f(Path::new(&format!("/proc/self/fd/{}/images.sock", dir_file.as_raw_fd())))
}
