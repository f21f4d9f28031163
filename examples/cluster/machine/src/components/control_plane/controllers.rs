//! The controller manager and the scheduler of an in-process control plane.

use futures::FutureExt;
use kube_cluster_compose::{Builder, Cluster, Failure, StartingCluster};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::scheduler;
use kube_ctrl::ControllerManager;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use super::{ControlPlaneHandle, with_cluster_controllers, with_local_provisioners};
use crate::components::health_endpoint;
use crate::components::readiness::is_ready_in_time;
use crate::resolve::specs::{CONTROLLER_MANAGER_PORT, ControlPlaneSpec, MetricsSpec};
use crate::state::membership::ControlPlaneMembership;
use crate::state::pki;

#[derive(Clone)]
pub(super) struct InProcessControllers {
    spec: ControlPlaneSpec,
    /// Whether other control plane nodes may share the store.
    pub(super) is_elected: bool,
    controller_metrics: kube_ctrl::Metrics,
    scheduler_metrics: kube_sched::Metrics,
}

impl InProcessControllers {
    pub(super) fn new(spec: &ControlPlaneSpec) -> Result<Self, Failure> {
        Ok(Self {
            spec: spec.clone(),
            is_elected: ControlPlaneMembership::read(&spec.node.data_dir)?.is_some(),
            controller_metrics: kube_ctrl::Metrics::default(),
            scheduler_metrics: kube_sched::Metrics::default(),
        })
    }

    /// Adds both components' settings. Invalid ones fail the start, even of a node that does not become the leader.
    pub(super) async fn configure(&self, builder: Builder) -> Result<Builder, Failure> {
        let builder = self.with_scheduler(self.with_controllers(builder)?).await?;

        if self.is_elected {
            let this = self.clone();
            return Ok(
                builder.leader_election(self.spec.node.name.clone(), move || this.clone().for_term().boxed())
            );
        }

        // Without an election, the machine's own controllers can share these informers.
        let extra = self.spec.controllers.clone();
        Ok(builder.controller_manager(move |manager| {
            with_local_provisioners(&extra.storage, with_cluster_controllers(&extra, manager))
        }))
    }

    async fn for_term(self) -> Result<Builder, Failure> {
        let builder = self.with_scheduler(self.with_controllers(Cluster::builder())?).await?;
        Ok(self.spec.customize.apply(builder))
    }

    fn with_controllers(&self, builder: Builder) -> Result<Builder, Failure> {
        let pki = pki::open(&self.spec.node.data_dir)?;
        let settings = self.spec.arguments.controller_options()?.settings;
        let config = kube_ctrl::Config { root_ca: pki.ca_pem().into(), ..settings.config()? };
        if self.is_elected {
            config.validate()?;
        }

        let signer = pki::signer(&pki)?;
        let metrics = self.controller_metrics.clone();
        Ok(builder.controller_config(|controllers| *controllers = config).controller_manager(
            move |manager| signer.into_iter().fold(manager.counting(metrics), ControllerManager::signing),
        ))
    }

    async fn with_scheduler(&self, builder: Builder) -> Result<Builder, Failure> {
        let settings = self.spec.arguments.roles.scheduler()?.settings(Default::default())?;
        let mut config = settings.scheduler;
        config.metrics = self.scheduler_metrics.clone();

        for extender in settings.extenders {
            config.extenders.push(kube_sched::Extender::connect(extender).await?);
        }
        Ok(builder.scheduler_config(|scheduler| *scheduler = config))
    }

    /// Serves both components' health and metrics, and starts them unless an election does.
    pub(super) async fn start(
        &self,
        startup: &mut StartingCluster,
        ControlPlaneHandle { assembly, pki }: &ControlPlaneHandle,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let ips = MetricsSpec::new(&self.spec.arguments.roles);
        let controllers =
            ("kube-controller-manager", (ips.controller_manager, CONTROLLER_MANAGER_PORT).into());
        let scheduler = ("kube-scheduler", (ips.scheduler, scheduler::PORT).into());

        let serve = |component, ready, metrics| {
            health_endpoint::serve(component, ready, metrics, assembly, pki.ca_pem())
        };
        let mut controller_metrics = Registry::default();
        self.controller_metrics.register(&mut controller_metrics);
        let mut scheduler_metrics = Registry::default();
        self.scheduler_metrics.register(&mut scheduler_metrics);

        if self.is_elected {
            // As upstream, a candidate that waits for the Lease is ready.
            let (_, ready) = watch::channel(true);
            serve(controllers, ready.clone(), controller_metrics);
            serve(scheduler, ready, scheduler_metrics);
            progress.ready("leader election", "for the controllers and the scheduler");
            return Ok(());
        }

        startup.spawn_scheduler()?;
        let observe = |manager: ControllerManager| {
            serve(controllers, manager.ready(), controller_metrics);
            manager
        };
        if is_ready_in_time("kube-controller-manager", startup.start_controllers(observe)).await? {
            progress.ready("kube-controllers", &format!("{} controllers", kube_ctrl::controllers().len()));
        }

        if let Some(ready) = startup.start_scheduler().await? {
            serve(scheduler, ready, scheduler_metrics);
            progress.ready("kube-scheduler", "default-scheduler");
        }
        Ok(())
    }
}
