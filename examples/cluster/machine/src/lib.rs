//! The whole cluster in one process: each role as the crate has it, in the order in which they need each other.

mod addons;
mod api_server_names;
mod built_in;
mod clean;
mod cni_plugin;
mod command;
mod config_file;
mod control_plane;
mod demo_app;
mod disabled;
mod dns;
mod doctor;
mod encryption;
mod families;
mod features;
mod fence;
mod flags;
mod ha;
mod health_endpoint;
mod host_setup;
mod in_process;
mod ingress;
mod join;
mod kubelet_flags;
mod lifecycle;
mod maintenance;
mod mesh;
mod metrics;
mod node;
mod node_name;
mod options;
mod pki;
mod pod_network;
mod proxy;
mod ranges;
mod self_check;
mod server;
mod service;
mod settings;
mod static_pods;
mod storage;
mod store;
mod summary;
mod virtual_ips;

use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, make_private};
use kube_cluster_programs::{binaries, demo, host, role_logs, roles};
use tokio_util::sync::CancellationToken;

use lifecycle::Parts;

pub use command::Command;
pub use families::SecondFamily;
pub use features::{Features, Part};
pub use flags::{Flags, Runtime, Store};
pub use kubelet_flags::KubeletFlags;
pub use maintenance::MaintenanceFlags;
pub use options::RoleOptions;
pub use ranges::TypedRanges;

/// Runs the program `cluster`. Call it first in `main`: the process may have been started as the supervisor of a pod.
pub fn main() -> ExitCode {
    // This executable is also the supervisor of each pod and the program in the demo image.
    kube_node::shim::maybe_run();
    demo::maybe_run();
    if let Some(exit) = cni_plugin::maybe_run() {
        return exit;
    }
    if let Some(program) = binaries::started_as() {
        return program();
    }
    role_logs::keep();
    let command = config_file::parse::<Command>(std::env::args_os()).unwrap_or_else(|error| error.exit());
    roles::main(|shutdown| command.run(shutdown))
}

/// Starts a cluster, shows what it does, and runs it until `shutdown`.
///
/// # Errors
/// If a part can't start, or fails later.
pub async fn run(flags: Flags, shutdown: CancellationToken) -> Result<(), Failure> {
    if !flags.clean {
        // Before the folder is asked for, which the node's agent may have.
        join::refuse_joined(&flags.data_dir)?;
    }
    if flags.certificates_only {
        make_private(&flags.data_dir)?;
        node_name::recall(&flags);
        return pki::write_all(&ranges::remembered(&flags)?.unwrap_or(flags));
    }
    if flags.clean && !flags.data_dir.exists() {
        return Err(format!("{} does not exist", flags.data_dir.display()).into());
    }
    let _ours = StateDir::open(&flags.data_dir)?;
    if flags.clean {
        node_name::recall(&flags);
        return clean::clean(&flags).await;
    }
    node_name::settle(&flags)?;
    let flags = flags.with_encryption_as_arguments()?;
    let mut flags = ha::with_membership(flags)?;
    flags.maintenance.addons_dir.clone_from(&flags.addons_dir);
    maintenance::prepare(&flags).await?;
    let start = async |parts: &mut Parts, progress: &mut Progress| start(&flags, parts, progress).await;
    lifecycle::live(shutdown, start, |flags| format!("stopping{}", summary::what_stays(flags))).await
}

/// Starts all parts; the flags with the ranges that are in force.
async fn start(flags: &Flags, parts: &mut Parts, progress: &mut Progress) -> Result<Flags, Failure> {
    progress.say(&summary::greeting(flags));
    if !flags.static_pods {
        static_pods::stop(flags, &static_pods::ROLES).await?;
    }
    let store = if flags.static_pods { None } else { Some(store::open(flags, parts, progress).await?) };
    let (settled, is_first_start) = ranges::settle(flags, store.as_deref(), progress).await?;
    let flags = &settled;
    host_setup::start(flags, parts, progress).await?;
    virtual_ips::check(flags)?;
    control_plane::prepare(flags, parts).await?;
    let control_plane = match store {
        Some(store) => inside(flags, store, parts, progress).await?,
        None => static_pods::start(flags, parts, progress).await?,
    };
    join::publish(flags, &control_plane, parts)?;
    beside_control_plane(flags, &control_plane, parts, progress).await?;
    let admin = control_plane.admin();
    // The demo needs a node that takes it, and uses the built-in parts.
    if is_first_start && !flags.no_demo && !flags.options.has_taints() && flags.features.disable.is_empty() {
        self_check::run(flags, &admin, progress).await;
    }
    progress.say(&summary::summary(flags, &admin).await?);
    Ok(settled)
}

/// Starts what every machine with an API server runs beside it.
async fn beside_control_plane(
    flags: &Flags,
    control_plane: &control_plane::ControlPlane,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (admin, services) = (control_plane.admin(), control_plane.client("system:kube-proxy", &[]));
    virtual_ips::start(flags, &host::host_name(), (services, Some(admin.clone())), parts, progress);
    disabled::from_cluster(flags, &mut control_plane.built_in(parts)).await;
    api_server_names::publish(flags, &mut control_plane.built_in(parts)).await;
    encryption::start(flags, admin.clone(), parts);
    metrics::start(flags, control_plane, parts, progress).await?;
    ingress::start(flags, control_plane, parts, progress).await?;
    addons::start(flags, admin, parts)
}

impl Parts {
    /// Runs work that cannot fail until it ends, or is dropped at the shutdown.
    fn beside(&mut self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let work = self.shutdown.clone().run_until_cancelled_owned(work);
        self.spawn(name, async move {
            work.await;
            Ok::<_, Failure>(())
        });
    }
}

/// Starts the control plane in this process, and the node.
async fn inside(
    flags: &Flags,
    store: Arc<dyn kube_store::Store>,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<control_plane::ControlPlane, Failure> {
    if !matches!(flags.store, Store::Etcd(_)) {
        let serving = in_process::serve_store(flags, store.clone(), parts.shutdown.clone(), progress).await?;
        parts.spawn("etcd", serving);
    }
    let control_plane = control_plane::start(flags, store, parts, progress).await?;
    node::start(flags, &control_plane, parts, progress).await?;
    Ok(control_plane)
}
