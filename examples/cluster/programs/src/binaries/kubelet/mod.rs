//! The kubelet as a process of its own, against any Kubernetes API server.

mod fields;
mod flags;
mod identity;
mod ignored;
mod network;
mod options;
mod runtime;

use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_node::adapter::logind::Logind;
use kube_node::{Agent, Clock, LocalVolumes, Settings, VolumeFolders};
use tokio_util::sync::CancellationToken;

use crate::state_dir::StateDir;
use crate::{demo, pod_validation, roles};
use flags::Flags;

#[doc(hidden)]
pub use ignored::FLAGS as IGNORED;
#[doc(hidden)]
pub use options::Options;

/// Runs the program.
pub fn main() -> ExitCode {
    // This executable is also the supervisor of each pod.
    kube_node::shim::maybe_run();
    demo::maybe_run();
    let flags = match Flags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::stock_flags::ended(&error),
    };
    roles::main_logging(flags.level(), |shutdown| async move {
        let mut settings = flags.settings()?;
        settings.agent.static_pod_validator = Some(pod_validation::validate);
        settings.agent.credential_providers = flags.images.credential_providers()?;
        for (field, reason) in settings.ignored() {
            tracing::warn!("{field} has no effect: {reason}");
        }
        run(&flags, settings, shutdown).await
    })
}

async fn run(flags: &Flags, settings: Settings, shutdown: CancellationToken) -> Result<(), Failure> {
    // Simulated nodes keep nothing, so that many may name the same folder.
    let _ours = (!flags.fake_runtime).then(|| StateDir::open(&flags.root_dir)).transpose()?;
    let client = identity::client(flags, &settings, &shutdown).await?;
    network::keep_ways(flags, &settings, &shutdown).await?;
    let runtime = runtime::open(flags, &settings).await?;
    let agent = Agent::new(client.clone(), runtime, Vec::new(), Clock::system(), settings.agent.clone())?;
    // It is asked only if pods have time to end.
    let mut agent = agent.with_shutdown_source(Arc::new(Logind::default()));
    if let Some(dir) = &flags.local_volumes {
        agent = agent.with_local_volumes(LocalVolumes::new(VolumeFolders::new(dir.clone())));
    }
    let server = identity::serve(flags, &settings, &agent, client, &shutdown).await?;
    tokio::join!(server, agent.run(shutdown));
    Ok(())
}
