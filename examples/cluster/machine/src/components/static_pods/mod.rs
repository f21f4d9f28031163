//! Runs the control plane as static pods on this machine's node, with each component in a container that is
//! visible to `kubectl`.
//!
//! This process runs the node's components: kubelet, kube-proxy, network policies, DNS and so on. The store
//! in the data directory is the same as for an in-process control plane, so a cluster can switch between the
//! two modes at its next start.

mod admin;
mod crashes;
mod generated_flags;
mod host_paths;
mod manifest_dir;
mod manifest_patch;
mod manifests;
mod proxy_variables;
mod revision;
mod role;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::core::v1::Namespace;
use kube_cluster_compose::{ComponentAssembler, Failure, RunningNode, TaskSupervisor, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::reach::proxy;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{demo_image, etcd_member};
use kube_node::seam::Runtime;

use super::control_plane::{ControlPlaneHandle, machine_controllers};
use super::gateway_forwarding::GatewayForwarding;
use super::ha::{EtcdMembershipClient, address_change};
use super::health::HealthBoard;
use super::node::{self, ControlPlaneHosting, pod_network};
use super::restart::RestartRequest;
use super::{certificates, host_setup, maintenance};
use crate::config::cidrs;
use crate::resolve::specs::{NodeSpec, StaticPodsSpec};
use crate::state::membership::ControlPlaneMembership;
use crate::state::{pki, store};
use manifests::ManifestParams;

pub(crate) use admin::client as admin_client;
pub(crate) use manifest_dir::{generated_roles, stop};
pub(crate) use manifests::PROGRAM;
pub(crate) use revision::refresh;
pub(crate) use role::{ROLES, Role};

/// How long to wait for the control plane to respond. A slow machine needs half a minute.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts the node with its static pods, then the extra controllers that an in-process control plane would
/// also run.
pub(crate) async fn start(
    spec: &StaticPodsSpec,
    node_spec: &NodeSpec,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<ControlPlaneHandle, Failure> {
    super::ha::check_static_pod_runtime(&spec.node).await?;
    address_change::reconcile_address(spec, progress).await?;
    tokio::select! {
        started = Box::pin(start_at_address(spec, node_spec, health, forwarding, supervisor, progress)) => started,
        // Restart on an address change, or startup would keep waiting for an API server at the old address.
        change = host_setup::wait_for_address_change(&spec.address) => Err(RestartRequest::because(change)),
    }
}

async fn start_at_address(
    spec: &StaticPodsSpec,
    node_spec: &NodeSpec,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<ControlPlaneHandle, Failure> {
    if let Some(membership) = ControlPlaneMembership::read(&spec.node.data_dir)? {
        let node = spec.node.clone();
        let publish = async move { address_change::publish_peer_url(&node.data_dir, &membership).await };
        let publishing = supervisor.shutdown().run_until_cancelled_owned(publish);
        supervisor.spawn("etcd peer URL", async { publishing.await.unwrap_or(Ok(())) });
    }

    let host = spec.node.name.clone();
    certificates::write_all(&spec.control_plane.certificates)?;
    etcd_member::identity(&spec.node.data_dir.join("pki"), &host, spec.control_plane.endpoint.address.ip())?;
    // Create the directories for the store and for the socket through which the API server reaches it.
    for dir in ["store", "etcd"] {
        make_private(&spec.node.data_dir.join(dir))?;
    }

    let assembly = ComponentAssembler::impersonating(
        admin::client(&spec.control_plane.certificates),
        supervisor.clone(),
    );
    let control_plane = ControlPlaneHandle { assembly, pki: pki::open(&spec.node.data_dir)? };

    let node = start_node(spec, &control_plane, node_spec, health, forwarding, progress).await?;
    let roles = ROLES.map(Role::name).join(", ");
    progress.ready(
        "control plane",
        &format!("{roles} as static pods of {host}, from {}", spec.node.manifests().display()),
    );

    node::wait_for_network(node_spec, &node, progress).await?;
    machine_controllers::start(&spec.control_plane, &control_plane).await?;
    revision::wait_for_rollout(&spec.node.data_dir, &control_plane.assembly.admin(), &host).await;
    Ok(control_plane)
}

/// Writes the manifests and starts the node. Returns once the API server is up and the node has registered.
async fn start_node(
    spec: &StaticPodsSpec,
    control_plane: &ControlPlaneHandle,
    node_spec: &NodeSpec,
    health: &HealthBoard,
    forwarding: &GatewayForwarding,
    progress: &mut Progress,
) -> Result<RunningNode, Failure> {
    let ControlPlaneHandle { assembly, pki } = control_plane;
    let opened = node::open_runtime(&node_spec.runtime, assembly.supervisor(), progress).await?;
    let runtime = opened.runtime.clone();
    let host = spec.node.name.clone();
    let membership = ControlPlaneMembership::read(&spec.node.data_dir)?;
    let program = build_id(&*runtime).await?;

    // Both the node and this start wait for the API server. Sharing the future grants the roles only once.
    let api_ready = until_api_is_ready(assembly.clone(), spec.control_plane.has_rbac).boxed().shared();

    let started = async {
        let node = node::start(
            node_spec,
            assembly,
            opened,
            ControlPlaneHosting::StaticPods(pki, api_ready.clone().boxed()),
            health,
            forwarding,
            progress,
        )
        .await?;
        api_ready.await;
        pod_network::wait_for_node(node_spec.network(), node.ready.clone()).await.map(|_| node)
    };

    let running = async {
        tokio::select! {
            node = started => node,
            never = crashes::report(&*runtime) => match never {},
        }
    };

    bring_up(spec, &manifest_params(spec, &host, membership.as_ref(), &program), running).await
}

/// Waits until a read that needs the store succeeds. Unlike the kubelet's registration, a read cannot be
/// rejected by admission.
async fn until_api_is_ready(assembly: ComponentAssembler, has_rbac: bool) {
    let namespaces = objects::all::<Namespace>(&assembly.admin_without_retries());
    while namespaces.get("kube-system").await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    if has_rbac {
        assembly.grant_addon_roles().await;
    }
}

/// Writes any missing static pod manifests, then waits for `node_ready`, which resolves once the kubelet and
/// the API server are both up.
async fn bring_up(
    spec: &StaticPodsSpec,
    plan: &ManifestParams<'_>,
    node_ready: impl Future<Output = Result<RunningNode, Failure>>,
) -> Result<RunningNode, Failure> {
    if let Some(membership) = plan.membership.filter(|membership| !membership.votes) {
        // The kubelet must run meanwhile, because it starts the learner that the join waits for.
        let ((), node) = tokio::try_join!(join_etcd_cluster(spec, plan, membership), node_ready)?;
        return Ok(node);
    }

    manifest_dir::write(&spec.node.manifests(), plan, &ROLES)?;
    if let Some(membership) = plan.membership {
        // No timeout in an HA control plane: after a power failure, the other members may come back at any time.
        return tokio::select! {
            ready = node_ready => ready,
            removed = maintenance::wait_for_member_removal(&spec.node.data_dir) => Err(removed),
            unreachable = address_change::wait_until_unreachable(membership) => Err(unreachable),
        };
    }

    tokio::time::timeout(TIMEOUT, node_ready).await.map_err(|_| {
        let logs = spec.node.data_dir.join("logs");
        format!("the control plane is not responding; see its container logs under {}", logs.display())
    })?
}

/// Adds this machine's store to etcd and promotes it to a voter. The other components start afterwards,
/// because a learner does not serve their requests.
async fn join_etcd_cluster(
    spec: &StaticPodsSpec,
    plan: &ManifestParams<'_>,
    membership: &ControlPlaneMembership,
) -> Result<(), Failure> {
    let members = EtcdMembershipClient::new(&spec.node.data_dir, membership)?;
    let dir = spec.node.manifests();

    // The manifest and the store appear only after the member is added, so either shows an interrupted join that got
    // that far. Adding a member that has already started would fail.
    let is_added = dir.join("etcd.yaml").exists() || store::exists(&spec.node.data_dir);
    if !is_added {
        members.add().await?;
    }

    manifest_dir::write(&dir, plan, &[Role::Etcd])?;
    members.promote().await?;

    let mut membership = membership.clone();
    membership.votes = true;
    membership.write(&spec.node.data_dir)?;
    manifest_dir::write(&dir, &ManifestParams { membership: Some(&membership), ..plan.clone() }, &ROLES)
}

/// Returns the ID of the control plane image, which differs between builds.
async fn build_id(runtime: &dyn Runtime) -> Result<String, Failure> {
    const SHORT_ID_LENGTH: usize = 12;

    let image =
        runtime.images().status(demo_image::ROLES).await?.ok_or("the image of this program is missing")?;
    let digest = image.id.rsplit(':').next().unwrap_or_default();
    Ok(format!("id-{}", digest.get(..SHORT_ID_LENGTH).unwrap_or(digest)))
}

fn manifest_params<'a>(
    spec: &'a StaticPodsSpec,
    host: &'a str,
    membership: Option<&'a ControlPlaneMembership>,
    program: &'a str,
) -> ManifestParams<'a> {
    let modes: Vec<String> =
        spec.control_plane.arguments.authorization_modes.iter().map(ToString::to_string).collect();
    let cluster_cidr = cidrs::comma_separated(&spec.node.ranges.cluster_cidrs());
    let service_cidr = cidrs::comma_separated(&spec.node.ranges.service_cidrs());
    let service_domain = format!(".svc.{}", spec.cluster_domain);

    ManifestParams {
        data_dir: &spec.node.data_dir,
        node: host,
        membership,
        advertise_address: spec.control_plane.endpoint.address.ip(),
        secure_port: spec.control_plane.endpoint.address.port(),
        proxy_variables: proxy::variables([&cluster_cidr, &service_cidr, &service_domain]),
        cluster_cidr,
        service_cidr,
        authorization_mode: modes.join(","),
        options: manifest_patch::manifest_patches(&spec.control_plane.arguments),
        program,
    }
}
