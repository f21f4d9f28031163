//! The standalone `kube-apiserver` binary.

mod admission;
mod certificate;
mod endpoints;
mod features;
mod flags;
mod ignored;
mod options;
mod peers;
pub mod simulation;

use std::process::ExitCode;

use jiff::SignedDuration;
use kube::Client;
use kube_api::auth::AuthorizationMode;
use kube_api::serve::serve;
use kube_api::{ApiServer, User};
use kube_cluster_compose::kubelets::serve_metrics;
use kube_cluster_compose::{Failure, rbac};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::flags::authorizers;
use crate::roles;
use flags::ApiServerFlags;

pub use crate::system::egress::install_egress_selector;
pub use features::emulated_version;
pub(crate) use ignored::FLAGS as IGNORED;
pub use options::{ApiServerOptions, AppliedOptions};

/// Drains the server once `shutdown` is cancelled. Returns a token that is cancelled when draining has finished.
fn drain_on_shutdown(
    api: ApiServer,
    delay: SignedDuration,
    shutdown: CancellationToken,
) -> CancellationToken {
    let drained = CancellationToken::new();
    let guard = drained.clone().drop_guard();
    tokio::spawn(async move {
        shutdown.cancelled().await;
        api.drain(delay.unsigned_abs()).await;
        drop(guard);
    });
    drained
}

/// Replaces the role with all controllers' permissions, which earlier releases granted to the controller manager,
/// by the one Lease that its default role lacks.
async fn narrow_controller_manager_role(api: &ApiServer) -> Result<(), Failure> {
    let admin = Client::new(api.as_component(User::admin()), "default");
    rbac::grant_cloud_controller_lease(&admin).await?;
    rbac::revoke_controllers(&admin).await
}

/// Runs `kube-apiserver`.
pub fn main() -> ExitCode {
    let flags = match ApiServerFlags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::flags::stock_flags::report_error(&error),
    };
    roles::stock_main(flags.log_level(), |shutdown| run(flags, shutdown))
}

async fn run(flags: ApiServerFlags, shutdown: CancellationToken) -> Result<(), Failure> {
    let builder = flags.builder().await?;
    let AppliedOptions { builder, authorization_steps, audit } = flags.options.apply(builder).await?;
    let (config, tls) = flags.serving()?;
    let builder = flags.aggregation(builder, &config)?;
    let (api, _cluster) = flags.simulation.start(builder, flags.kubelet_connector()?).await?;

    // A stock cluster has no such grant, and would keep it after a hand-back.
    if !flags.stock_defaults.is_enabled && authorizers::has(&authorization_steps, AuthorizationMode::Rbac) {
        // This runs in the background, so that startup is not delayed.
        let api = api.clone();
        tokio::spawn(async move {
            if let Err(error) = narrow_controller_manager_role(&api).await {
                tracing::warn!(%error, "failed to update the roles of system:kube-controller-manager");
            }
        });
    }
    if flags.options.builtin_metrics {
        tokio::spawn(serve_metrics(&api, shutdown.clone()).await);
    }

    // The listener stops after the drain, so that requests are still served during the shutdown delay.
    let listener = TcpListener::bind((flags.listen_address(), flags.secure_port)).await?;
    let drained = drain_on_shutdown(api.clone(), flags.shutdown_delay_duration, shutdown);
    serve(listener, tls, api.clone(), config, drained).await;

    if let Some(sink) = audit {
        sink.flush().await;
    }
    api.flush_traces().await;
    Ok(())
}
