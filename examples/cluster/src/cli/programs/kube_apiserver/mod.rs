//! The API server as a process of its own.

mod admission;
mod certificate;
mod endpoints;
mod features;
mod flags;
mod ignored;
pub(crate) mod simulation;

use std::process::ExitCode;
use std::sync::Arc;

use flags::Flags;
use jiff::SignedDuration;
use kube::Client;
use kube_api::auth::AuthorizationMode;
use kube_api::serve::serve;
use kube_api::{ApiServer, User};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::cli::{Failure, deciders, rights, roles};

/// Cancelled when the server has prepared its end, which it begins at `shutdown`.
fn drained(api: ApiServer, delay: SignedDuration, shutdown: CancellationToken) -> CancellationToken {
    let end = CancellationToken::new();
    let ends = end.clone().drop_guard();
    tokio::spawn(async move {
        shutdown.cancelled().await;
        api.drain(delay.unsigned_abs()).await;
        drop(ends);
    });
    end
}

/// Lets a controller manager work that acts as itself. Others do without, so that a failure is no reason to end.
async fn grant_controllers(api: &ApiServer) {
    let admin = Client::new(api.as_user(User::admin()), "default");
    if let Err(error) = rights::grant_controllers(&admin).await {
        tracing::warn!(%error, "failed to grant system:kube-controller-manager the permissions of all controllers");
    }
}

/// Runs the program.
pub fn main() -> ExitCode {
    let flags = match Flags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::cli::stock_flags::ended(&error),
    };
    roles::main_logging(flags.level(), |shutdown| run(flags, shutdown))
}

async fn run(flags: Flags, shutdown: CancellationToken) -> Result<(), Failure> {
    let mut builder = flags.builder().await?.config(flags.config()?).kinds(flags.features.kinds()?);
    if flags.enable_priority_and_fairness {
        builder = builder.priority_and_fairness();
    }
    let audit = flags.audit.open()?;
    if let Some((policy, sink)) = &audit {
        builder = builder.audit(policy.clone(), Arc::clone(sink));
    }
    builder = flags.encryption.apply(builder).await?;
    let (config, tls) = flags.serving()?;
    builder = flags.aggregation(builder, &config)?;
    builder =
        builder.pod_security(flags.admission.pod_security()?).admission_config(flags.admission.config());
    builder = builder.endpoint_reconciler(flags.endpoints.reconciler());
    let (builder, steps) = flags.deciders.apply(builder)?;
    let builder = builder.authentication(flags.users.authentication(&steps)?);
    let (api, _cluster) = flags.simulation.start(builder, flags.nodes()?).await?;
    if deciders::has(&steps, AuthorizationMode::Rbac) {
        // Nobody has to wait for that.
        let api = api.clone();
        tokio::spawn(async move { grant_controllers(&api).await });
    }
    let listener = TcpListener::bind((flags.bind_address, flags.secure_port)).await?;
    serve(listener, tls, api.clone(), config, drained(api, flags.shutdown_delay_duration, shutdown)).await;
    if let Some((_, sink)) = audit {
        sink.flush().await;
    }
    Ok(())
}
