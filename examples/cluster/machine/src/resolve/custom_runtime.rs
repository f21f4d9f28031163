//! Opens the caller's runtime ahead of the components, whose setup depends on whether its containers are real.

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_node::Clock;
use kube_node::runtime::fake::FakeRuntime;

use crate::config::backends::OpenedRuntime;
use crate::config::{MachineConfig, RuntimeChoice};
use crate::state::joined::JoinRecord;
use crate::state::last_runtime;

/// Opens the custom runtime, or the fake one if it has decorators, which may replace it. The caller holds the data
/// directory's lock.
pub(crate) async fn open(config: &MachineConfig) -> Result<Option<OpenedRuntime>, Failure> {
    let wrappers = &config.backends.runtime;
    let (runtime, name) = match &config.backends.open_runtime {
        Some(open) => {
            let runtime = open(config.data_dir.clone()).await?;
            let name = runtime.info().await?.name;
            last_runtime::check_custom_name(&config.data_dir, &name).with_kind(ErrorKind::WrongRuntime)?;
            (wrappers.apply(runtime), Some(name))
        }
        None if config.runtime() == RuntimeChoice::Fake && !wrappers.is_empty() => {
            (wrappers.apply(Arc::new(FakeRuntime::new(Clock::system(), Vec::new()))), None)
        }
        None => return Ok(None),
    };

    let is_simulated = runtime.capabilities("").await?.simulated;
    Ok(Some(OpenedRuntime { runtime, name, is_simulated }))
}

/// Adds the opened runtime to the configuration of a joined machine, whose record may name the fake one.
pub(crate) async fn open_joined(
    mut requested: MachineConfig,
    joined: &JoinRecord,
) -> Result<MachineConfig, Failure> {
    requested.backends.opened_runtime = open(&joined.apply(requested.clone())).await?;
    Ok(requested)
}
