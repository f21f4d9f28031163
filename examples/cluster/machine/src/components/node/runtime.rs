//! Opens the node's container runtime.

use std::sync::Arc;

use kube_cluster_compose::wrap::WrapperAdapter;
use kube_cluster_compose::{Failure, NetworkPolicyEnforcer, TaskSupervisor};
use kube_cluster_programs::node_role::images;
use kube_cluster_programs::node_role::open_cri;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{containerd, demo_image};
use kube_netproxy::Nftables;
use kube_node::Clock;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime, SandboxFilter};

use super::pod_network;
use crate::config::backends::OpenedRuntime;
use crate::config::{RuntimeChoice, RuntimeKind};
use crate::resolve::specs::RuntimeSpec;
use crate::state::last_runtime;

/// An open container runtime.
pub(crate) struct NodeRuntime {
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The NetworkPolicy enforcer. New pods wait until their policies are applied.
    pub(super) policies: Option<NetworkPolicyEnforcer>,
}

/// Opens the configured runtime with its pod network, and records the choice in the data directory.
pub(crate) async fn open_runtime(
    spec: &RuntimeSpec,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<NodeRuntime, Failure> {
    let policies = if spec.network.node.runs_pods() && spec.enforces_network_policies {
        let dataplane = Nftables::new(kube_netproxy::Config::default())?;
        Some(NetworkPolicyEnforcer::new(Arc::new(dataplane)))
    } else {
        None
    };

    let mut runtime = match &spec.opened {
        // This runtime got its wrappers when it was opened.
        Some(opened) => attach_custom(spec, opened, supervisor, progress)?,
        None => spec.wrappers.apply(open_built_in(spec, policies.as_ref(), supervisor, progress).await?),
    };

    if policies.is_some() && !spec.network.is_built_in() {
        runtime = Arc::new(WrapperAdapter(kube_cluster_compose::BridgeCheck(runtime)));
    }
    Ok(NodeRuntime { runtime, policies })
}

/// Takes over a runtime that [`crate::resolve::custom_runtime`] has already opened.
fn attach_custom(
    spec: &RuntimeSpec,
    opened: &OpenedRuntime,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<Arc<dyn Runtime>, Failure> {
    let node = &spec.network.node;
    if node.runtime == RuntimeKind::Custom {
        supervisor.spawn_until_shutdown(
            "images",
            images::beside_cri(&spec.images, &node.data_dir, &*opened.runtime)?,
        );
    }
    last_runtime::save_custom(&node.data_dir, opened)?;

    let name = opened.name.as_deref().unwrap_or("this program's own runtime");
    progress.ready("containers", if opened.is_simulated { "simulated" } else { name });
    Ok(opened.runtime.clone())
}

async fn open_built_in(
    spec: &RuntimeSpec,
    policies: Option<&NetworkPolicyEnforcer>,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<Arc<dyn Runtime>, Failure> {
    let node = &spec.network.node;
    Ok(match &node.runtime {
        RuntimeKind::Embedded => {
            let network = pod_network::embedded(&spec.network, policies, supervisor).await?;
            let (runtime, images) = images::open_embedded(&spec.images, &node.data_dir, network).await?;
            supervisor.spawn_until_shutdown("images", images);
            if spec.needs_own_image {
                demo_image::build_roles(kube_node::internal::image_store(&runtime)).await?;
            }

            let adopted = runtime.sandboxes(&SandboxFilter::default()).await?.len();

            progress.ready("containers", &format!("embedded runtime, {adopted} pods adopted"));
            last_runtime::save(&node.data_dir, &RuntimeChoice::Embedded)?;
            Arc::new(runtime)
        }
        RuntimeKind::Fake => {
            progress.ready("containers", "simulated");
            last_runtime::save(&node.data_dir, &RuntimeChoice::Fake)?;
            Arc::new(FakeRuntime::new(Clock::system(), Vec::new()))
        }
        RuntimeKind::Cri(socket) => {
            let runtime = open_cri(socket, spec.cgroup_driver).await?;
            let runtime = pod_network::attach_to_cri(&spec.network, runtime, policies, supervisor)?;

            supervisor
                .spawn_until_shutdown("images", images::beside_cri(&spec.images, &node.data_dir, &runtime)?);
            if spec.needs_own_image {
                containerd::import_roles(socket, &*runtime.images()).await?;
            }

            let info = runtime.info().await?;
            progress.ready("containers", &format!("{} {} at {}", info.name, info.version, socket.display()));

            if spec.network.is_built_in() {
                progress.ready("pod network", "built in, as the runtime's CNI plugin");
            } else if !info.network_ready {
                progress
                    .say(&format!("  it has no pod network yet, for which the node waits: {}", info.message));
            }

            last_runtime::save(&node.data_dir, &RuntimeChoice::Cri(socket.clone()))?;
            Arc::new(runtime)
        }
        RuntimeKind::Custom => return Err("this program's own runtime has not been opened".into()),
    })
}
