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
    if let Some(id) = id.filter(|id| uuid::Uuid::try_parse(id).is_err()) {
        return Err(Error::new(
            ErrorKind::Refused,
            format!("{id:?} is not a cluster's ID: `cluster status` prints it"),
        ));
    }

    let binding = id.map_or(ClusterBinding::Any, |id| ClusterBinding::Id(id.to_lowercase()));
    Ok(DataDirState::update(data_dir, |state| state.cluster = Some(binding))?)
}
