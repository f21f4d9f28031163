//! Programs that are run while a container is made: `hooks`, which a specification can have besides its fields.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A container's hooks; of the specification's others there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[doc(hidden)]
pub struct Hooks {
    /// Programs of the host, run when all mounts are there and the host's files still are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub create_container: Vec<Hook>,
    /// Programs of the container, run by its user just before its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub start_container: Vec<Hook>,
}

/// A program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Hook {
    #[doc(hidden)]
    pub path: PathBuf,
    /// With the program's own name.
    #[serde(default)]
    #[doc(hidden)]
    pub args: Vec<String>,
    /// As `NAME=value`.
    #[serde(default)]
    #[doc(hidden)]
    pub env: Vec<String>,
    /// How many seconds it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub timeout: Option<u64>,
}

impl Hooks {
    /// A `config.json` with these hooks, if there are some.
    #[doc(hidden)]
    pub fn join(&self, config: Vec<u8>) -> serde_json::Result<Vec<u8>> {
        if *self == Self::default() {
            return Ok(config);
        }
        let mut config: Value = serde_json::from_slice(&config)?;
        if let Value::Object(config) = &mut config {
            config.insert("hooks".to_owned(), serde_json::to_value(self)?);
        }
        serde_json::to_vec(&config)
    }

    /// The hooks of a `config.json`.
    #[doc(hidden)]
    pub fn of(config: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Config {
            #[serde(default)]
            hooks: Hooks,
        }
        Ok(serde_json::from_slice::<Config>(config)?.hooks)
    }
}
