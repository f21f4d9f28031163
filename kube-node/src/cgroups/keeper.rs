//! Keeps the node's, the QoS and the pods' cgroups as they should be.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Tree,
    plan::{self, ALL_PODS, BEST_EFFORT, BURSTABLE},
};
use crate::{
    Capacity, Files, Result,
    agent::PodTable,
    events::Level,
    metrics::Metric,
    node::pids_left,
    pod::{
        resize::is_settled,
        resources::{Qos, cgroup_of, cgroup_parent},
    },
    seam::Resources,
    worker::Context,
};

/// The least time between two changes of the weights: pods come in bursts.
const PAUSE: Duration = Duration::from_millis(100);

struct Keeper<'a> {
    context: &'a Context,
    table: &'a PodTable,
    tree: Tree,
    /// What the machine really has, whatever the node is told to report.
    capacity: Capacity,
}

/// Reconciles everything once per [`Config::relist`](crate::Config::relist), and the weights whenever pods change. Returns only where pods do not run in
/// cgroups of this machine.
pub(crate) async fn keep(context: &Context, table: &PodTable, capacity: Capacity) {
    let Some(tree) = open(context).await else { return };
    protect(context.config.oom_score_adj);
    let (keeper, mut trouble) = (Keeper { context, table, tree, capacity }, None);
    loop {
        let found = keeper.node().await.err().map(|error| error.to_string());
        if let Some(error) = found.as_ref().filter(|_| found != trouble) {
            tracing::warn!(error, "failed to update the node's cgroups");
            let text = format!("Failed to update Node Allocatable Limits: {error}");
            context.events.node(
                &context.config.node_name,
                Level::Warning,
                "FailedNodeAllocatableEnforcement",
                text,
            );
        }
        trouble = found;
        keeper.pods().await;
        keeper.weigh_until(Instant::now() + context.config.relist).await;
    }
}

async fn open(context: &Context) -> Option<Tree> {
    if context.config.files == Files::Skip {
        return None;
    }
    loop {
        match context.runtime.isolation("").await {
            Ok(isolation) => return Tree::open(isolation.cgroups?),
            Err(error) => tracing::debug!(%error, "waiting for the runtime's cgroup driver"),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Makes this process the last that the OOM killer picks.
fn protect(score: Option<i32>) {
    if let Some(Err(error)) = score.map(|score| std::fs::write("/proc/self/oom_score_adj", score.to_string()))
    {
        // That takes CAP_SYS_RESOURCE, which a machine that is a container may lack.
        tracing::info!(%error, "failed to set the kubelet's OOM score");
    }
}

impl Keeper<'_> {
    async fn ensure(&self, group: &str, resources: &Resources) -> Result<()> {
        let began = Instant::now();
        let ensured = self.tree.ensure(group, resources).await;
        self.context.metrics.observe(Metric::CgroupManager, "update", began.elapsed());
        ensured
    }

    async fn node(&self) -> Result<()> {
        let config = &self.context.config;
        let all = plan::all_pods(config, self.capacity, pids_left().all);
        // A limit that the kernel refuses must not cost the classes their weights.
        let limited = self.ensure(&config.cgroup(ALL_PODS), &all).await;
        self.ensure(&config.cgroup(BEST_EFFORT), &plan::class(0, 0)).await?;
        self.weigh(&self.burstable()).await?;
        for group in [ALL_PODS, BURSTABLE, BEST_EFFORT] {
            self.tree.avoid_swap(&config.cgroup(group)).await?;
        }
        limited
    }

    /// The cgroups of the node's Burstable pods, and the CPU that they have been allocated together.
    fn burstable(&self) -> (Vec<String>, i64) {
        let pods = self.table.those(|pod| pod.qos == Qos::Burstable && !pod.is_over);
        let groups = pods
            .iter()
            .map(|pod| self.context.config.cgroup(&cgroup_of(&pod.outline().whose.uid, Qos::Burstable)));
        (
            groups.collect(),
            pods.iter().map(|pod| pod.outline().allocated_cpu_millis).fold(0, i64::saturating_add),
        )
    }

    /// Other clusters of this machine have pods in the same class. With theirs counted, all kubelets write the same weight.
    async fn weigh(&self, (own, cpu_millis): &(Vec<String>, i64)) -> Result<()> {
        let group = self.context.config.cgroup(BURSTABLE);
        let foreign = self.tree.foreign_shares(&group, own).await?;
        self.ensure(&group, &plan::class(*cpu_millis, foreign)).await
    }

    async fn weigh_until(&self, end: Instant) {
        let mut weighed = None;
        while timeout_at(end, self.table.changed()).await.is_ok() && Instant::now() < end {
            let pods = self.burstable();
            // What fails is told by the next round.
            if weighed.as_ref() != Some(&pods) && self.weigh(&pods).await.is_ok() {
                weighed = Some(pods);
            }
            sleep(PAUSE).await;
        }
    }

    async fn pods(&self) {
        for kept in self.table.those(|pod| !pod.is_over) {
            // While a pod is resized its worker knows better, and nobody waits for a worker.
            let Ok(_alone) = self.context.resizing.try_write() else { continue };
            let Some(pod) = self.table.get(&kept.outline().whose.uid).filter(|pod| is_settled(pod)) else {
                continue;
            };
            let group = self.context.config.cgroup(&cgroup_parent(&pod));
            if self.tree.has(&group).await
                && let Err(error) = self.ensure(&group, &self.context.pod_resources(&pod)).await
            {
                tracing::warn!(pod = %kept.outline().whose, %error, "failed to reconcile the pod's cgroup");
            }
        }
    }
}
