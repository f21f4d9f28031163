//! Reads and writes small JSON state files in the data directory.

use std::io::{self, ErrorKind};
use std::path::Path;

use kube_cluster_compose::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::kubeconfig;

pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Failure> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(&error).into()),
        Ok(text) => Ok(Some(serde_json::from_slice(&text).map_err(|error| failed(&error))?)),
    }
}

pub fn write(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)?;
    let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    Ok(kubeconfig::replace(path, &text).map_err(with_path)?)
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("{}: {error}", path.display()).into())
        }
        _ => Ok(()),
    }
}
