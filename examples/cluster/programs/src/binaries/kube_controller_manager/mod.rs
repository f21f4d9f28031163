//! The standalone `kube-controller-manager` binary, which works with any Kubernetes API server.

mod election;
mod flags;
mod ignored;
mod multiplex;
mod settings;
mod signers;
mod thread;
mod volumes;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kube_cluster_compose::Failure;
use kube_ctrl::Metrics;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::network::health::{Check, Health, master};
use crate::network::reach;
use crate::roles;
use flags::ControllerManagerFlags;

pub(crate) use ignored::flags as ignored_flags;

const NAME: &str = "kube-controller-manager";
/// Upstream's default secure port.
const PORT: u16 = 10257;

/// The kube-controller-manager flags that the `cluster` binary accepts through --kube-controller-manager-arg.
#[derive(clap::Parser)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct ControllerManagerOptions {
    #[command(flatten)]
    pub settings: settings::ControllerTuningFlags,
    /// The address of the health and metrics endpoints.
    #[arg(long, value_name = "IP")]
    pub bind_address: Option<std::net::IpAddr>,
}

/// Runs `kube-controller-manager`.
pub fn main() -> ExitCode {
    let flags = match ControllerManagerFlags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::flags::stock_flags::report_error(&error),
    };
    roles::stock_main(flags.log_level(), |shutdown| run(flags, shutdown))
}

async fn run(flags: ControllerManagerFlags, shutdown: CancellationToken) -> Result<(), Failure> {
    let config = flags.client_config().await?;
    let client = reach::client(config.clone())?;
    let lease = flags.election.lease();

    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let leader_gauge = if lease.is_some() { Some(master(&mut registry, NAME)) } else { None };

    let thread = thread::ControllerThread::start()?;
    let manager = flags.manager(&config, &thread.runtime)?.counting(metrics).decoding_on(Handle::current());

    // A standby that is waiting for the leader lease counts as ready.
    let is_leader = Arc::new(AtomicBool::new(false));
    let ready = Check::new("controllers", {
        let is_leader = Arc::clone(&is_leader);
        let synced = manager.ready();
        move || !is_leader.load(Ordering::Relaxed) || *synced.borrow()
    });
    let gate = Some(flags.serving.gate().await?);
    let health = Health { ready: vec![ready], metrics: Arc::new(registry), config: None, gate };
    let serving = flags.serving.serve(health, PORT, shutdown.clone());

    let work = roles::lead_with(client, lease, shutdown, |token| async {
        is_leader.store(true, Ordering::Relaxed);
        if let Some(gauge) = &leader_gauge {
            gauge.set(1);
        }
        Ok(thread.runtime.spawn(manager.run(token)).await??)
    });
    roles::beside(work, serving).await
}
