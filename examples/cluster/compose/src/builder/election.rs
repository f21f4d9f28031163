//! Runs the controller manager and the scheduler only while this process holds their Leases.

use std::sync::Arc;

use futures::future::BoxFuture;
use kube_ctrl_informer::leader::{self, ElectionConfig, LeadershipEnd};
use tokio_util::sync::CancellationToken;

use super::{Builder, StartingCluster};
use crate::{Cluster, Failure};

/// Returns the configuration for one term. A component starts afresh each time, since its caches are stale.
pub(super) type ConfigureFn = Arc<dyn Fn() -> BoxFuture<'static, Result<Builder, Failure>> + Send + Sync>;

#[derive(Clone)]
pub(super) struct Candidate {
    pub(super) identity: String,
    pub(super) configure: ConfigureFn,
}

#[derive(Clone, Copy)]
pub(super) enum ElectedComponent {
    Controllers,
    Scheduler,
}

impl ElectedComponent {
    fn lease(self) -> &'static str {
        match self {
            Self::Controllers => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
        }
    }
}

impl Candidate {
    pub(super) fn spawn(&self, component: ElectedComponent, cluster: &Cluster) {
        cluster.assembly.supervisor.spawn(component.lease(), self.clone().run(component, cluster.clone()));
    }

    /// Stands for election again after a lost Lease. Exiting, as upstream does, would also stop the node.
    async fn run(self, component: ElectedComponent, cluster: Cluster) -> Result<(), Failure> {
        let assembly = &cluster.assembly;
        loop {
            let mut term = cluster.clone();
            term.assembly.supervisor = assembly.supervisor.child();

            let mut outcome = Ok(());
            let lead = async |ended| outcome = self.lead(component, &term, ended).await;
            let config = ElectionConfig::new(component.lease(), &self.identity);
            let shutdown = assembly.supervisor.shutdown();
            let end = leader::run(assembly.admin_without_retries(), config, shutdown, lead).await?;

            // A component that is slow to stop must not act beside the next leader.
            term.assembly.supervisor.abort().await?;
            if end != LeadershipEnd::Lost {
                return outcome;
            }
        }
    }

    async fn lead(
        &self,
        component: ElectedComponent,
        term: &Cluster,
        ended: CancellationToken,
    ) -> Result<(), Failure> {
        let work = async {
            let mut startup = StartingCluster::resume(term.clone(), (self.configure)().await?);
            match component {
                ElectedComponent::Controllers => startup.start_controllers(|manager| manager).await?,
                ElectedComponent::Scheduler => startup.spawn_scheduler()?,
            }
            Ok(term.wait().await?)
        };

        tokio::select! {
            biased;
            () = ended.cancelled() => Ok(term.stop().await?),
            outcome = work => outcome,
        }
    }
}
