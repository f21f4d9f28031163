//! OCI hooks, which run at points of a container's lifecycle. `hooks` is in `config.json` but has no field in `Spec`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A container's OCI hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[doc(hidden)]
pub struct Hooks {
    /// Host binaries that run in the node's namespaces before `create_container`. Includes `prestart` hooks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub create_runtime: Vec<Hook>,
    /// Host binaries that run after all mounts are set up, while the host's file system is still visible.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub create_container: Vec<Hook>,
    /// Container binaries that run as the container's user, just before its entrypoint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub start_container: Vec<Hook>,
    /// Host binaries that run in the node's namespaces after the entrypoint has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub poststart: Vec<Hook>,
    /// Host binaries that run in the node's namespaces after the container has exited or failed to start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub poststop: Vec<Hook>,
}

/// An OCI hook: a binary with its arguments and environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Hook {
    #[doc(hidden)]
    pub path: PathBuf,
    /// The arguments, including `argv[0]`.
    #[serde(default)]
    #[doc(hidden)]
    pub args: Vec<String>,
    /// Environment variables as `NAME=value`.
    #[serde(default)]
    #[doc(hidden)]
    pub env: Vec<String>,
    /// The hook's timeout in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub timeout: Option<u64>,
}

impl Hooks {
    /// Adds these hooks, if any, to a serialized `config.json`.
    #[doc(hidden)]
    pub fn add_to_config(&self, config: Vec<u8>) -> serde_json::Result<Vec<u8>> {
        if *self == Self::default() {
            return Ok(config);
        }
        let mut config: Value = serde_json::from_slice(&config)?;
        if let Value::Object(config) = &mut config {
            config.insert("hooks".to_owned(), serde_json::to_value(self)?);
        }
        serde_json::to_vec(&config)
    }

    /// Reads the hooks from a serialized `config.json`.
    #[doc(hidden)]
    pub fn from_config(config: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct HooksSpecFragment {
            #[serde(default)]
            hooks: Hooks,
        }
        Ok(serde_json::from_slice::<HooksSpecFragment>(config)?.hooks)
    }
}
