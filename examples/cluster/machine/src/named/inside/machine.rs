//! The process that runs a node's [`Machine`].

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::logging::{LogFlags, LogSetup};
use kube_cluster_programs::{reach, role_logs, roles};
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

use super::{admin, registry_relay, root};
use crate::named::layout::NODE_DATA_DIR;
use crate::named::protocol::{Bootstrap, JoinCredentials, NodeLaunch, NodeState};
use crate::named::stop_socket::StopSocket;
use crate::named::{NodeRole, mounts};
use crate::{JoinRequest, Machine};

/// A directory that the process creates once it is ready.
pub(super) const READY_MARKER: &str = "/run/cluster/ready";
/// A control plane node may still be restarting after it has issued a token.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(in crate::named) fn run() -> ExitCode {
    role_logs::keep();
    roles::main_on(Builder::new_current_thread(), LogSetup::server(LogFlags::default()), serve)
}

async fn serve(shutdown: CancellationToken) -> Result<(), Failure> {
    let started = shutdown.run_until_cancelled(start()).await.ok_or("interrupted")?;
    if let Err(error) = &started {
        NodeState::Stopped(reach::explained(&**error)).report();
    }
    let machine = started?;

    shutdown.run_until_cancelled(machine.stopped()).await;
    Ok(machine.stop().await?)
}

async fn start() -> Result<Machine, Failure> {
    let launch = NodeLaunch::read()?;
    let node = launch.node(Path::new("/"))?;
    let mut config = launch.cluster.spec.machine(&node)?;
    config.backends = config
        .backends
        .node(|node| node.configure_agent(|kubelet| Ok(kubelet.with_shutdown_source(Arc::new(StopSocket)))));
    if let Some(registry) = &launch.cluster.spec.registry {
        registry_relay::start(registry)?;
    }

    let machine = match &launch.bootstrap {
        Bootstrap::Join(credentials) => {
            Machine::join(config, join_request(credentials, node.role())?).await?
        }
        Bootstrap::None | Bootstrap::Issue(_) => {
            if node.is_first() {
                Machine::start(config).await?
            } else {
                // The node has joined before, and an empty request resumes that join.
                Machine::join(config, JoinRequest::default()).await?
            }
        }
    };
    let credentials = match launch.bootstrap {
        Bootstrap::Issue(role) => Some(admin::issue(role).await?),
        Bootstrap::None | Bootstrap::Join(_) => None,
    };

    if node.spec.mounts.iter().any(|mount| mount.node == *mounts::REGISTRY_LOGIN) {
        // The login is mounted outside the kubelet's directory. An earlier start may have linked it already.
        let link = Path::new(NODE_DATA_DIR).join("kubelet/config.json");
        let _exists = std::os::unix::fs::symlink(root::DOCKER_CONFIG, link);
    }

    // The first token for a control plane node restarts the machine.
    machine.ready().await?;
    std::fs::create_dir_all(READY_MARKER)?;
    NodeState::Ready(credentials).report();
    Ok(machine)
}

fn join_request(credentials: &JoinCredentials, role: NodeRole) -> Result<JoinRequest, Failure> {
    // A worker may get credentials that were issued for a control plane node. The key would make it one.
    let key = match role {
        NodeRole::ControlPlane => credentials.certificate_key.as_deref(),
        NodeRole::Worker => None,
    };
    Ok(JoinRequest {
        address: credentials.address.clone(),
        token: Some(credentials.token.parse()?),
        ca_hash: credentials.ca_hash.as_deref().map(str::parse).transpose()?,
        certificate_key: key.map(str::parse).transpose()?,
        wait: JOIN_TIMEOUT,
        ..JoinRequest::default()
    })
}
