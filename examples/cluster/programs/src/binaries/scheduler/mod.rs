//! The `kube-scheduler` binary with the caller's plugins.

mod flags;
mod gates;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kube_cluster_compose::Failure;
use kube_sched::framework::Registry as Plugins;
use kube_sched::{Extender, Scheduler, Settings};
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use crate::network::health::{Check, Health, master};
use crate::roles;

pub use flags::SchedulerFlags;

/// Upstream's default secure port.
pub const PORT: u16 = 10259;

/// Runs `kube-scheduler` with the given plugin registry.
pub fn main(plugins: Plugins) -> ExitCode {
    let flags = match SchedulerFlags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::flags::stock_flags::ended(&error),
    };
    roles::stock_main(flags.log_level(), |shutdown| async move {
        let settings = flags.settings(plugins)?;
        match &flags.write_config_to {
            Some(path) => Ok(std::fs::write(path, settings.to_yaml()?)?),
            None => run(flags, settings, shutdown).await,
        }
    })
}

async fn run(flags: SchedulerFlags, settings: Settings, shutdown: CancellationToken) -> Result<(), Failure> {
    let client = flags.client(&settings).await?;
    let gate = Some(flags.serving.gate().await?);
    let configz = settings.to_configz()?;
    let mut metrics = Registry::default();
    let mut config = settings.scheduler;
    config.metrics.register(&mut metrics);
    for extender in settings.extenders {
        config.extenders.push(Extender::connect(extender).await?);
    }
    let lease = flags::lease(&settings.leader_election);
    let leader = lease.is_some().then(|| master(&mut metrics, "kube-scheduler"));
    let scheduler = Scheduler::new(client.clone(), config)?;
    let synced = scheduler.ready();
    let leading = Arc::new(AtomicBool::new(false));
    let is_leader = Arc::clone(&leading);
    // A standby that is waiting for the leader lease counts as ready.
    let synced =
        Check::new("sched-handler-sync", move || !is_leader.load(Ordering::Relaxed) || *synced.borrow());
    let health =
        Health { ready: vec![synced], metrics: Arc::new(metrics), config: Some(configz.into()), gate };
    let serving = flags.serving.serve(health, PORT, shutdown.clone());
    let work = roles::lead_with(client, lease, shutdown, |token| async {
        leading.store(true, Ordering::Relaxed);
        leader.inspect(|leader| _ = leader.set(1));
        scheduler.run(token).await;
        Ok(())
    });
    roles::beside(work, serving).await
}
