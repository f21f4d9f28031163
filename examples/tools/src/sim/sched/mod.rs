//! Differential testing of our kube-scheduler against upstream's. Both get the same random cluster and the
//! same pods, one at a time, and each outcome is compared.

mod cluster;
mod compare;
mod endpoints;
mod harness;
mod outcome;
mod prediction;
mod scores;
mod volumes;

use std::ops::Range;
use std::path::{Path, PathBuf};

use futures::{StreamExt, stream};
use kube_cluster::Failure;
use kube_sched::framework::Profile;
use serde_json::{Value, json};

use cluster::{RandomCluster, SchedulingFeatureSet};
use compare::SchedulingOutcomePair;
use harness::SchedulerHarness;
use outcome::{SchedulingOutcome, list_pod_keys, path};

/// The binary name of both our scheduler and upstream's.
const PROGRAM: &str = "kube-scheduler";

/// The options for comparing our scheduler with upstream's.
#[derive(Debug, clap::Args)]
pub(crate) struct SchedulerComparisonFlags {
    /// The directory that contains upstream's kube-scheduler.
    #[arg(long, value_name = "DIR")]
    peer_bin: PathBuf,
    /// The directory that contains our kube-scheduler [default: the directory of this binary].
    #[arg(long, value_name = "DIR")]
    bin: Option<PathBuf>,
    /// The seeds, as FIRST..END.
    #[arg(long, default_value = "0..20", value_parser = crate::seeds, value_name = "RANGE")]
    seeds: Range<u64>,
    /// The number of pods to schedule per seed.
    #[arg(long, default_value_t = 25, value_name = "N")]
    pods: usize,
    /// The scheduling features that the generated clusters use.
    #[arg(long, value_enum, default_value_t = SchedulingFeatureSet::All)]
    theme: SchedulingFeatureSet,
    /// Also compare both schedulers' HTTPS endpoints after each seed's pods are scheduled.
    #[arg(long)]
    endpoints: bool,
    /// Print the generated cluster of the first seed and exit.
    #[arg(long)]
    show: bool,
    /// The number of seeds to run concurrently.
    #[arg(long, default_value_t = 3, value_name = "N")]
    jobs: usize,
}

/// The pod counts and differences from one seed.
#[derive(Debug, Default)]
struct ComparisonSummary {
    pods: usize,
    bound: usize,
    preempted: usize,
    differences: Vec<String>,
}

/// Compares the schedulers for each seed and prints every difference. Returns whether there were none.
///
/// # Errors
/// Fails if the tokio runtime cannot be created.
#[expect(clippy::print_stdout, reason = "a command-line tool")]
pub(crate) fn run(flags: &SchedulerComparisonFlags) -> Result<bool, Failure> {
    if flags.show {
        let cluster = RandomCluster::new(flags.seeds.start, flags.theme, flags.pods);
        cluster
            .items
            .iter()
            .for_each(|item| println!("{} {} {:?} {:?}", item.path, item.object, item.spec, item.status));
        cluster.pods.iter().for_each(|pod| println!("{pod}"));
        println!("{}", cluster.profiles);
        return Ok(true);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let ours = match &flags.bin {
        Some(dir) => dir.join(PROGRAM),
        None => std::env::current_exe()?.with_file_name(PROGRAM),
    };
    let peer = flags.peer_bin.join(PROGRAM);
    let mut total = ComparisonSummary::default();
    let mut failed = 0;
    runtime.block_on(async {
        let compare_seed = |seed| {
            let cluster = RandomCluster::new(seed, flags.theme, flags.pods);
            let peer = &peer;
            let ours = &ours;
            async move { (seed, compare(peer, ours, &cluster, flags.endpoints).await) }
        };
        let mut seeds =
            stream::iter(flags.seeds.clone()).map(compare_seed).buffer_unordered(flags.jobs.max(1));
        while let Some((seed, summary)) = seeds.next().await {
            let summary = summary.unwrap_or_else(|error| ComparisonSummary {
                differences: vec![format!("failed: {error}")],
                ..ComparisonSummary::default()
            });
            summary.differences.iter().for_each(|difference| println!("seed {seed}: {difference}"));
            failed += usize::from(!summary.differences.is_empty());
            total.pods += summary.pods;
            total.bound += summary.bound;
            total.preempted += summary.preempted;
        }
    });
    let count = flags.seeds.end.saturating_sub(flags.seeds.start);
    println!(
        "{count} seeds, {failed} of them with differences: {} pods, {} bound, {} preempting",
        total.pods, total.bound, total.preempted
    );
    Ok(failed == 0)
}

async fn compare(
    peer: &Path,
    ours: &Path,
    cluster: &RandomCluster,
    endpoints: bool,
) -> Result<ComparisonSummary, Failure> {
    let profile = prediction::profile(cluster)?;
    let (peer, ours) =
        futures::future::try_join(SchedulerHarness::new(peer, cluster), SchedulerHarness::new(ours, cluster))
            .await?;
    let mut summary = ComparisonSummary::default();
    let both = SchedulerPair { peer, ours, profile };
    for pod in &cluster.pods {
        if !both.compare_pod(pod, &mut summary).await? {
            break;
        }
    }
    if endpoints {
        summary.differences.extend(endpoints::differences(&both.peer, &both.ours).await?);
    }
    Ok(summary)
}

/// Both schedulers under comparison, and their profile.
struct SchedulerPair {
    peer: SchedulerHarness,
    ours: SchedulerHarness,
    profile: Profile,
}

impl SchedulerPair {
    /// Submits a pod to both schedulers, compares the outcomes, and resynchronizes the clusters. Returns
    /// whether that succeeded.
    async fn compare_pod(&self, pod: &Value, summary: &mut ComparisonSummary) -> Result<bool, Failure> {
        let snapshot = prediction::snapshot(self.ours.api()).await?;
        let before = list_pod_keys(self.ours.api()).await?;
        let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
        let create = format!("/api/v1/namespaces/{namespace}/pods");
        let schedule_on = async |side: &SchedulerHarness| {
            let pod = side.api().create(&create, pod).await?;
            Ok::<_, Failure>((SchedulingOutcome::observe(side, &pod, &before).await?, pod))
        };
        let ((peer, _), (ours, stored)) =
            futures::future::try_join(schedule_on(&self.peer), schedule_on(&self.ours)).await?;
        let prediction = prediction::predict(&snapshot, &self.profile, stored)?;
        let key = format!("{namespace}/{}", pod["metadata"]["name"].as_str().unwrap_or_default());
        let scores = scores::parse_scores(&self.peer.log(), &key);
        let differences =
            SchedulingOutcomePair { peer: &peer, ours: &ours, prediction: &prediction, scores }.differences();
        summary.pods += 1;
        summary.bound += usize::from(peer.node.is_some());
        summary.preempted += usize::from(peer.nominated.is_some());
        if !differences.is_empty() {
            summary.differences.push(format!("{key}: {}\n    pod {pod}", differences.join("\n  ")));
        }
        if !self.resync(pod, &peer, &ours).await? {
            return Ok(false);
        }
        // Marks the pod `Running`, as a kubelet would.
        let started = format!("2026-01-02T00:{:02}:{:02}Z", summary.pods / 60, summary.pods % 60);
        let status = json!({"status": {"phase": "Running", "startTime": started}});
        for side in [&self.peer, &self.ours] {
            let path = path(pod);
            if side.api().get(&path).await?.is_some() {
                side.api().merge_patch(&format!("{path}/status"), &status).await?;
            }
        }
        Ok(true)
    }

    /// Brings both clusters back to the same state. Returns whether that succeeded.
    async fn resync(
        &self,
        pod: &Value,
        peer: &SchedulingOutcome,
        ours: &SchedulingOutcome,
    ) -> Result<bool, Failure> {
        let path = path(pod);
        let final_node =
            |outcome: &SchedulingOutcome| outcome.node.clone().or(outcome.node_after_preemption.clone());
        let same = peer.claims == ours.claims && peer.victims == ours.victims;
        match (final_node(peer), final_node(ours)) {
            (Some(node), Some(our_node)) if node == our_node => return Ok(same),
            (Some(node), Some(_)) if peer.nominated.is_none() && ours.nominated.is_none() => {
                self.ours.api().delete(&path).await?;
                let mut pod = pod.clone();
                pod["spec"]["nodeName"] = json!(node);
                self.ours
                    .api()
                    .create(path.rsplit_once('/').map_or(path.as_str(), |(path, _)| path), &pod)
                    .await?;
                return Ok(peer.claims.is_empty());
            }
            _ => {}
        }
        for side in [&self.peer, &self.ours] {
            side.api().delete(&path).await?;
            for key in peer.victims.keys().chain(ours.victims.keys()) {
                let (namespace, name) = key.split_once('/').unwrap_or_default();
                side.api().delete(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
            }
        }
        Ok(peer.node.is_none() && ours.node.is_none() || peer.claims.is_empty())
    }
}
