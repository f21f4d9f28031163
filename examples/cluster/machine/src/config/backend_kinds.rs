//! The built-in storage backends and container runtimes to choose from.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The storage backend of the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreChoice {
    /// An in-memory store, whose data is lost when the process exits.
    Memory,
    /// The embedded storage engine, in the data directory.
    Embedded,
    /// A RocksDB database in the data directory.
    RocksDb,
    /// An external etcd cluster at the given endpoint URLs.
    Etcd(Vec<String>),
}

/// The container runtime of the node. Only [`Fake`](Self::Fake) and [`Auto`](Self::Auto) may simulate containers.
///
/// A rootless node re-executes the program, which must start with [`main`](crate::main).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeChoice {
    /// The embedded runtime, rootless for an ordinary user. Falls back to the fake one, with the reason, if the
    /// host cannot run pods and the data directory has never run any.
    Auto,
    /// The embedded runtime in namespaces of an ordinary user, without a fallback.
    Rootless,
    /// The built-in container runtime.
    Embedded,
    /// An external CRI runtime that listens on the given socket.
    Cri(PathBuf),
    /// A fake runtime that simulates containers.
    Fake,
}

/// The runtime that a node runs with, once startup has chosen: a built-in one, or the caller's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RuntimeKind {
    Embedded,
    Cri(PathBuf),
    /// The fake runtime, or a custom one that simulates its containers.
    Fake,
    Custom,
}

impl From<RuntimeChoice> for RuntimeKind {
    fn from(runtime: RuntimeChoice) -> Self {
        match runtime {
            RuntimeChoice::Auto | RuntimeChoice::Rootless | RuntimeChoice::Embedded => Self::Embedded,
            RuntimeChoice::Cri(socket) => Self::Cri(socket),
            RuntimeChoice::Fake => Self::Fake,
        }
    }
}

/// Parses the value of `--store`. The error is the validation message for the user.
impl FromStr for StoreChoice {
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

/// Parses the value of `--runtime`. The error is the validation message for the user.
impl FromStr for RuntimeChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "auto" => Ok(Self::Auto),
            None if text == "rootless" => Ok(Self::Rootless),
            None if text == "embedded" => Ok(Self::Embedded),
            None if text == "fake" => Ok(Self::Fake),
            Some(("cri", socket)) if !socket.is_empty() => {
                Ok(Self::Cri(socket.trim_prefix("unix://").into()))
            }
            _ => Err("expected auto, rootless, embedded, cri=SOCKET or fake".into()),
        }
    }
}

impl fmt::Display for RuntimeChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Rootless => f.write_str("rootless"),
            Self::Embedded => f.write_str("embedded"),
            Self::Cri(socket) => write!(f, "cri={}", socket.display()),
            Self::Fake => f.write_str("fake"),
        }
    }
}
