//! OCI hooks, which run at points of a container's lifecycle.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A container's OCI hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Hooks {
    /// Host binaries that run in the node's namespaces before `create_container`. Includes `prestart` hooks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub create_runtime: Vec<Hook>,
    /// Host binaries that run after all mounts are set up, while the host's file system is still visible.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub create_container: Vec<Hook>,
    /// Container binaries that run as the container's user, just before its entrypoint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub start_container: Vec<Hook>,
    /// Host binaries that run in the node's namespaces after the entrypoint has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub poststart: Vec<Hook>,
    /// Host binaries that run in the node's namespaces after the container has exited or failed to start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub poststop: Vec<Hook>,
}

/// An OCI hook: a binary with its arguments and environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    pub path: PathBuf,
    /// The arguments, including `argv[0]`.
    #[serde(default)]
    pub args: Vec<String>,
    /// Environment variables as `NAME=value`.
    #[serde(default)]
    pub env: Vec<String>,
    /// The hook's timeout in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

impl Hooks {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
