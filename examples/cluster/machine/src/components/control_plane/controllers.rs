//! The controller manager and the scheduler of an in-process control plane.
//!
//! A single control plane node starts both directly. Nodes that share a store elect a leader, which builds both anew
//! for each term. Their metrics and health endpoints outlive the terms.

use std::net::SocketAddr;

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
    /// Whether they run only on an elected leader, because other control plane nodes may share the store.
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
        let builder = self.with_controllers(builder)?;
        let builder = self.with_scheduler(builder).await?;

        if self.is_elected {
            let candidate = self.spec.node.name.clone();
            let this = self.clone();
            return Ok(builder.leader_election(candidate, move || this.clone().builder_for_term().boxed()));
        }

        // Without an election, the machine's own controllers can share these informers.
        let extra = self.spec.controllers.clone();
        Ok(builder.controller_manager(move |manager| {
            let manager = with_cluster_controllers(&extra, manager);
            with_local_provisioners(&extra.storage, manager)
        }))
    }

    /// Returns the settings of both components for one term as the leader.
    async fn builder_for_term(self) -> Result<Builder, Failure> {
        let builder = self.with_controllers(Cluster::builder())?;
        let builder = self.with_scheduler(builder).await?;
        Ok(self.spec.customize.apply(builder))
    }

    fn with_controllers(&self, builder: Builder) -> Result<Builder, Failure> {
        let pki = pki::open(&self.spec.node.data_dir)?;
        let settings = self.spec.arguments.controller_options()?.settings;
        let config = kube_ctrl::Config { root_ca: pki.ca_pem().into(), ..settings.config()? };

        // A candidate would otherwise notice invalid settings only when it becomes the leader.
        if self.is_elected {
            config.validate()?;
        }

        let signer = pki::signer(&pki)?;
        let metrics = self.controller_metrics.clone();
        let builder = builder.controller_config(|controllers| *controllers = config);
        Ok(builder.controller_manager(move |manager| {
            let manager = manager.counting(metrics);
            match signer {
                Some(authority) => manager.signing(authority),
                // The CA's key is not on this machine.
                None => manager,
            }
        }))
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
        control_plane: &ControlPlaneHandle,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let ips = MetricsSpec::new(&self.spec.arguments.roles);

        let address = SocketAddr::from((ips.controller_manager, CONTROLLER_MANAGER_PORT));
        let mut controller_endpoint = ComponentEndpoint::new("kube-controller-manager", address);
        self.controller_metrics.register(&mut controller_endpoint.metrics);

        let address = SocketAddr::from((ips.scheduler, scheduler::PORT));
        let mut scheduler_endpoint = ComponentEndpoint::new("kube-scheduler", address);
        self.scheduler_metrics.register(&mut scheduler_endpoint.metrics);

        if self.is_elected {
            // As upstream, a candidate that waits for the Lease is ready.
            let (_, ready) = watch::channel(true);
            controller_endpoint.serve(ready.clone(), control_plane);
            scheduler_endpoint.serve(ready, control_plane);
            progress.ready("leader election", "for the controllers and the scheduler");
            return Ok(());
        }

        startup.spawn_scheduler()?;

        let starting = startup.start_controllers(|manager: ControllerManager| {
            controller_endpoint.serve(manager.ready(), control_plane);
            manager
        });
        if is_ready_in_time("kube-controller-manager", starting).await? {
            progress.ready("kube-controllers", &format!("{} controllers", kube_ctrl::controllers().len()));
        }

        if let Some(ready) = startup.start_scheduler().await? {
            scheduler_endpoint.serve(ready, control_plane);
            progress.ready("kube-scheduler", "default-scheduler");
        }
        Ok(())
    }
}

/// The health and metrics endpoint of one component, before it is served.
struct ComponentEndpoint {
    name: &'static str,
    address: SocketAddr,
    metrics: Registry,
}

impl ComponentEndpoint {
    fn new(name: &'static str, address: SocketAddr) -> Self {
        Self { name, address, metrics: Registry::default() }
    }

    fn serve(self, ready: watch::Receiver<bool>, control_plane: &ControlPlaneHandle) {
        let ControlPlaneHandle { assembly, pki } = control_plane;
        health_endpoint::serve(self.name, self.address, ready, self.metrics, assembly, pki.ca_pem());
    }
}
