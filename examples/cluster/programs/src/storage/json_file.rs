//! Reads and writes small JSON state files in the data directory.

use std::io;
use std::path::Path;

use kube_cluster_compose::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::{ErrorKind, about};
use crate::storage::kubeconfig;

/// Reads a file, or returns `None` if it does not exist. Malformed JSON is a [`ErrorKind::DataLoss`].
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Failure> {
    let corrupt = |error| ErrorKind::DataLoss.because(format!("{}: {error}", path.display()));
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(about(path.display(), &error).into()),
        Ok(text) => Ok(Some(serde_json::from_slice(&text).map_err(corrupt)?)),
    }
}

pub fn write(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)?;
    Ok(kubeconfig::replace(path, &text).map_err(|error| about(path.display(), &error))?)
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(about(path.display(), &error).into()),
        _ => Ok(()),
    }
}
