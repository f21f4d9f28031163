//! The built-in stores and runtimes.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// Where the API server keeps its objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Store {
    /// In memory: gone with the process.
    Memory,
    /// In the embedded engine below the data directory.
    Embedded,
    /// In RocksDB below the data directory.
    RocksDb,
    /// In an etcd cluster.
    Etcd(Vec<String>),
}

/// What runs containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runtime {
    /// The built-in runtime.
    Embedded,
    /// A runtime that speaks CRI on this socket.
    Cri(PathBuf),
    /// None: containers are simulated.
    Fake,
}

impl FromStr for Store {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "memory" => Ok(Self::Memory),
            None if text == "embedded" => Ok(Self::Embedded),
            None if text == "rocksdb" => Ok(Self::RocksDb),
            Some(("etcd", urls)) if !urls.is_empty() => {
                Ok(Self::Etcd(urls.split(',').map(str::to_owned).collect()))
            }
            _ => Err("expected memory, embedded, rocksdb or etcd=URL".into()),
        }
    }
}

impl FromStr for Runtime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "embedded" => Ok(Self::Embedded),
            None if text == "fake" => Ok(Self::Fake),
            Some(("cri", socket)) if !socket.is_empty() => {
                Ok(Self::Cri(socket.strip_prefix("unix://").unwrap_or(socket).into()))
            }
            _ => Err("expected embedded, cri=SOCKET or fake".into()),
        }
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Embedded => f.write_str("embedded"),
            Self::Cri(socket) => write!(f, "cri={}", socket.display()),
            Self::Fake => f.write_str("fake"),
        }
    }
}
