//! The control plane as static pods of this machine's node, each role a container that `kubectl` shows.
//!
//! This process is the node: its kubelet, proxy, policies, DNS and whatever else a machine has. The store below the data folder is the same
//! as that of a cluster in one process, so one becomes the other at its next start.

mod admin;
mod controllers;
mod crashes;
mod manifest_dir;
mod manifests;
mod revision;

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube_cluster_compose::{Failure, objects, rbac};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{demo_image, etcd_member, host};
use kube_node::seam::Runtime as Seam;

use super::control_plane::{ControlPlane, is_ready_in_time, until};
use super::ha::{EtcdMembers, Membership};
use super::{Flags, Parts, Runtime, control_plane, dns, maintenance, mesh, node, pki, pod_network, proxy};
use manifests::Plan;

pub(super) use admin::retrying;
pub(super) use manifest_dir::stop;
pub(super) use manifests::{PROGRAM, ROLES};
pub(super) use revision::refresh;

/// How long the control plane may take to answer; a slow machine needs half a minute.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts the node with its static pods, and then what a control plane in this process would have started too.
pub(super) async fn start(
    flags: &Flags,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<ControlPlane, Failure> {
    if flags.runtime() != Runtime::Embedded {
        return Err("--static-pods: their image is made for the embedded runtime, which needs root".into());
    }
    let host = host::host_name();
    pki::write_all(flags)?;
    etcd_member::identity(&flags.data_dir.join("pki"), &host, flags.advertise_address())?;
    // The store, and the socket by which the API server reaches it.
    for folder in ["store", "etcd"] {
        make_private(&flags.data_dir.join(folder))?;
    }
    let control_plane = ControlPlane::outside(admin::client(flags), pki::open(flags)?)?;
    // Pods with a network of their own wait for it; those of the control plane have the machine's.
    let policies = node::enforce(flags, control_plane.accounts()(rbac::POLICIES), &host, parts)?;
    let (gate, enforced) = policies.unzip();
    let runtime = node::open_runtime(flags, gate, parts, progress).await?;
    let (membership, program) = (Membership::read(&flags.data_dir)?, program(&*runtime).await?);
    let config = node::first_config(flags, &host, dns::address(flags))?;
    let agent = async {
        let ready = node::run_agent(flags, &control_plane, runtime.clone(), config, parts).await?;
        until_api_answers(&control_plane.api.admin_without_retries()).await;
        pod_network::until_up(flags, ready).await
    };
    let running = async {
        tokio::select! {
            ready = agent => ready.map(drop),
            never = crashes::report(&*runtime) => match never {},
        }
    };
    bring_up(flags, &plan(flags, &host, membership.as_ref(), &program), running).await?;
    progress.ready(
        "control plane",
        &format!("{} as static pods of {host}, from {}", ROLES.join(", "), flags.manifests().display()),
    );
    control_plane::grant(flags, &mut control_plane.built_in(parts)).await;
    let services = control_plane.client("system:kube-proxy", &[]);
    proxy::start(flags, services.clone(), &host, parts, progress).await?;
    let others = mesh::start(flags, services, &host, parts, progress).await?;
    dns::start(flags, &control_plane, others, parts, progress).await?;
    controllers::start(flags, membership.as_ref(), &control_plane, parts).await?;
    if let Some(enforced) = enforced {
        is_ready_in_time("network policy enforcement", until(enforced)).await?;
    }
    revision::rolled_out(flags, &control_plane.admin(), &host).await;
    Ok(control_plane)
}

/// Waits for a read that needs the store. No admission can refuse that, unlike the kubelet's registration.
async fn until_api_answers(admin: &kube::Client) {
    let namespaces = objects::all::<Namespace>(admin);
    while namespaces.get("kube-system").await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Writes the manifests that are not there, and waits for `agent`: the kubelet, which starts them, and the API server.
async fn bring_up(
    flags: &Flags,
    plan: &Plan<'_>,
    agent: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    if let Some(membership) = plan.membership.filter(|membership| !membership.votes) {
        return tokio::try_join!(enter(flags, plan, membership), agent).map(drop);
    }
    manifest_dir::write(&flags.manifests(), plan, &ROLES)?;
    if plan.membership.is_some() {
        // After a power cut the others may come at any time.
        return tokio::select! {
            ready = agent => ready,
            removed = maintenance::removed(&flags.data_dir) => Err(removed),
        };
    }
    let logs = flags.data_dir.join("logs");
    let silent =
        |_| format!("the control plane is not responding; see its container logs under {}", logs.display());
    tokio::time::timeout(TIMEOUT, agent).await.map_err(silent)?
}

/// Makes this machine's store a member with a vote. The other roles come after that, for a learner does not serve them.
async fn enter(flags: &Flags, plan: &Plan<'_>, membership: &Membership) -> Result<(), Failure> {
    let (members, folder) = (EtcdMembers::new(&flags.data_dir, membership)?, flags.manifests());
    if !folder.join("etcd.yaml").exists() {
        members.add().await?;
    }
    manifest_dir::write(&folder, plan, &["etcd"])?;
    members.promote().await?;
    let mut membership = membership.clone();
    membership.votes = true;
    membership.write(&flags.data_dir)?;
    manifest_dir::write(&folder, &Plan { membership: Some(&membership), ..plan.clone() }, &ROLES)
}

/// What tells this program from another one.
async fn program(runtime: &dyn Seam) -> Result<String, Failure> {
    let image =
        runtime.images().status(demo_image::ROLES).await?.ok_or("the image of this program is missing")?;
    let id = image.id.rsplit(':').next().unwrap_or_default();
    Ok(format!("id-{}", id.get(..12).unwrap_or(id)))
}

fn plan<'a>(
    flags: &'a Flags,
    host: &'a str,
    membership: Option<&'a Membership>,
    program: &'a str,
) -> Plan<'a> {
    let modes: Vec<String> = flags.authorization_mode.iter().map(ToString::to_string).collect();
    Plan {
        data_dir: &flags.data_dir,
        node: host,
        membership,
        advertise_address: flags.advertise_address(),
        secure_port: flags.secure_port,
        cluster_cidr: super::families::joined(&flags.cluster_cidrs()),
        service_cidr: super::families::joined(&flags.service_cidrs()),
        authorization_mode: modes.join(","),
        options: super::options::manifest_patches(flags),
        program,
    }
}
