//! Implements `cluster adopt`, which replaces the cluster identity in a data directory.

use std::path::Path;

use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::failure::{Error, ErrorKind};

use crate::state::history::{ClusterBinding, DataDirState};

/// Makes the machine follow the cluster whose `kube-system` has the UID `id`, or the next one that answers. A machine
/// that runs needs no restart. It removes the pods that this cluster does not know, and keeps its volumes.
///
/// # Errors
/// Refuses a directory that is no machine's, and an `id` that is no UID.
pub fn adopt_cluster(data_dir: &Path, id: Option<&str>) -> Result<(), Error> {
    DataDir::inspect(data_dir)?.require_ours()?;

    let binding = match id {
        None => ClusterBinding::Any,
        Some(id) if uuid::Uuid::try_parse(id).is_ok() => ClusterBinding::Id(id.to_lowercase()),
        Some(id) => {
            let message = format!("{id:?} is not a cluster's ID: `cluster status` prints it");
            return Err(Error::new(ErrorKind::Refused, message));
        }
    };
    Ok(DataDirState::update(data_dir, |state| state.cluster = Some(binding))?)
}
