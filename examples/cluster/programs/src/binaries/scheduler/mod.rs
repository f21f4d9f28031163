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
        Err(error) => return crate::flags::stock_flags::report_error(&error),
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
    let lease = flags::lease(&settings.leader_election);

    let mut metrics = Registry::default();
    let mut config = settings.scheduler;
    config.metrics.register(&mut metrics);
    let leader_gauge = if lease.is_some() { Some(master(&mut metrics, "kube-scheduler")) } else { None };

    for extender in settings.extenders {
        config.extenders.push(Extender::connect(extender).await?);
    }
    let scheduler = Scheduler::new(client.clone(), config)?;

    // A standby that is waiting for the leader lease counts as ready.
    let is_leader = Arc::new(AtomicBool::new(false));
    let ready = Check::new("sched-handler-sync", {
        let is_leader = Arc::clone(&is_leader);
        let synced = scheduler.ready();
        move || !is_leader.load(Ordering::Relaxed) || *synced.borrow()
    });
    let health =
        Health { ready: vec![ready], metrics: Arc::new(metrics), config: Some(configz.into()), gate };
    let serving = flags.serving.serve(health, PORT, shutdown.clone());

    let work = roles::lead_with(client, lease, shutdown, |token| async {
        is_leader.store(true, Ordering::Relaxed);
        if let Some(gauge) = &leader_gauge {
            gauge.set(1);
        }
        scheduler.run(token).await;
        Ok(())
    });
    roles::beside(work, serving).await
}
