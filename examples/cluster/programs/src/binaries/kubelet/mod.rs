//! The standalone `kubelet` binary, which works with any Kubernetes API server.

mod client_ca;
mod fields;
mod flags;
mod identity;
mod ignored;
mod network;
mod options;
mod runtime;

use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::{ComponentAssembler, Failure, Node, TaskSupervisor, with_routes};
use kube_node::adapter::logind::Logind;
use kube_node::{LocalVolumes, Settings, VolumeFolders};
use tokio_util::sync::CancellationToken;

use crate::node::node_role::images;
use crate::node::{demo, pod_validation};
use crate::roles;
use crate::storage::state_dir::StateDir;
use flags::KubeletFlags;

pub use flags::cloud_provider_taint;
pub(crate) use ignored::FLAGS as IGNORED;
pub use options::KubeletOptions;

/// Runs `kubelet`.
pub fn main() -> ExitCode {
    // This executable also serves as each pod's shim.
    super::maybe_run_shim();
    demo::maybe_run();

    let flags = match KubeletFlags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::flags::stock_flags::report_error(&error),
    };

    // The config file may configure the log, so it is read first. Its error is reported once the log is set up.
    let mut document = flags.config_document();
    let log = match &mut document {
        Ok(document) => flags.log_setup(document),
        Err(_) => flags.log_setup(&mut serde_json::Value::Null),
    };

    roles::server_main(log, |shutdown| async move {
        let mut settings = flags.settings(document?)?;
        settings.agent.static_pod_validator = Some(pod_validation::validate);
        settings.agent.credential_providers = images::credential_providers(&flags.images.clone().into())?;
        for (field, reason) in settings.ignored() {
            tracing::warn!("{field} has no effect: {reason}");
        }
        run(&flags, settings, shutdown).await
    })
}

async fn run(flags: &KubeletFlags, settings: Settings, shutdown: CancellationToken) -> Result<(), Failure> {
    // Simulated nodes store nothing and take no lock, so many can share one root directory.
    let _root_dir_lock =
        if flags.fake_runtime { None } else { Some(StateDir::open(&flags.root_dir)?.hold_until_exit()) };

    let supervisor = TaskSupervisor::new(&shutdown);
    supervisor.spawn_until_shutdown("systemd watchdog", crate::system::systemd::feed_watchdog());
    let client = identity::client(flags, &settings, &supervisor).await?;

    let config = kube_node::Config { node_ips_detected: flags.node_ip.is_empty(), ..settings.agent.clone() };
    let mut node = Node::with_config(runtime::open(flags, &settings, &supervisor).await?, config);
    if let Some(mesh) = network::mesh(flags, &settings, &client).await? {
        node = with_routes(node, mesh);
    }

    let volumes = flags.local_volumes.clone().map(|dir| LocalVolumes::new(VolumeFolders::new(dir)));
    let node = node.hosts_api_server(async {}).configure_agent(|agent| {
        // logind is contacted only if a shutdown grace period is configured.
        let mut agent = agent.with_shutdown_source(Arc::new(Logind::default()));
        if let Some(volumes) = volumes {
            agent = agent.with_local_volumes(volumes);
        }
        Ok(agent)
    });

    let node = identity::listen(flags, &settings, node, client.clone(), &supervisor).await?;
    ComponentAssembler::as_node(client, supervisor.clone()).start_node(node)?;
    Ok(supervisor.wait().await?)
}
