//! The controllers as a process of their own, against any Kubernetes API server.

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

use crate::health::{Check, Health, master};
use crate::{reach, roles};
use flags::Flags;

pub(crate) use ignored::flags as ignored_flags;

const NAME: &str = "kube-controller-manager";
/// The port that upstream serves on.
const PORT: u16 = 10257;

/// The flags that `cluster` passes on.
#[derive(clap::Parser)]
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct Options {
    #[command(flatten)]
    #[doc(hidden)]
    pub settings: settings::Settings,
}

/// Runs the program.
pub fn main() -> ExitCode {
    let flags = match Flags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::stock_flags::ended(&error),
    };
    roles::main_logging(flags.level(), |shutdown| run(flags, shutdown))
}

async fn run(flags: Flags, shutdown: CancellationToken) -> Result<(), Failure> {
    let config = flags.cluster().await?;
    let (client, metrics, mut registry) =
        (reach::client(config.clone())?, Metrics::default(), Registry::default());
    metrics.register(&mut registry);
    let (lease, thread) = (flags.election.lease(), thread::Thread::start()?);
    let leader = lease.as_ref().map(|_| master(&mut registry, NAME));
    let manager = flags.manager(&config, &thread.runtime)?.counting(metrics).decoding_on(Handle::current());
    let (working, leading) = (manager.ready(), Arc::new(AtomicBool::new(false)));
    let leads = Arc::clone(&leading);
    // Who waits for the lease does its work by waiting.
    let working = Check::new("controllers", move || !leads.load(Ordering::Relaxed) || *working.borrow());
    let gate = flags.serving.gate().await?;
    let health = Health { ready: vec![working], metrics: Arc::new(registry), config: None, gate };
    let serving = flags.serving.serve(health, PORT, shutdown.clone());
    let work = roles::lead_with(client, lease, shutdown, |token| async {
        leading.store(true, Ordering::Relaxed);
        leader.inspect(|leader| _ = leader.set(1));
        Ok(thread.runtime.spawn(manager.run(token)).await??)
    });
    roles::beside(work, serving).await
}
