//! What `cluster image` and a node say to each other on `images.sock` of the data folder, which only its owner can enter: a request as a line of
//! JSON, followed by the archive if it is one, and replies as lines of JSON.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use kube_node::seam::ImageStatus;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    List,
    Remove(String),
    /// The archive that follows, by the name of its file.
    Load(PathBuf),
    /// An OCI layout at this absolute path.
    LoadFolder(PathBuf),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    /// Bytes of the archive that have come; those of its layers that are extracted, and those that are to be.
    Progress { received: u64, extracted: u64, layers: u64 },
    /// The images that there are, or were loaded or removed. The last reply.
    Images(Vec<ImageStatus>),
    /// The last reply too.
    Error(String),
}

/// Acts on the socket of a data folder, by a path that is short enough for a socket however long the folder's is.
pub fn at_socket<T>(dir: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let folder = File::open(dir)?;
    act(Path::new(&format!("/proc/self/fd/{}/images.sock", folder.as_raw_fd())))
}
