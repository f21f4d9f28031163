//! Reads the files that flags name, with errors that say which file is at fault.

use std::fmt::Display;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_shared_base::text;

/// Reads a text file, such as a certificate or a policy.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    text::read(path).map_err(|error| in_file(path, error))
}

/// Reads the file of a component's `--config`. An error starts with `open PATH`, as upstream's does.
pub(crate) fn read_component_config(path: &Path) -> Result<String, Failure> {
    text::read(path).map_err(|error| format!("open {}: {error}", path.display()).into())
}

/// Prefixes an error with the file that caused it.
pub(crate) fn in_file(path: &Path, error: impl Display) -> Failure {
    format!("{}: {error}", path.display()).into()
}
