//! The configuration of an exploration.

use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube::Client;
use kube_api::{Clock, User};
use tokio_util::sync::CancellationToken;

use super::fields::IgnoreRules;
use super::pace::Pace;
use super::test_case::{Functions, TestCase, TestCaseFn};
use super::{ExploreError, PerturbationKind, Progress, Report, RunContext, State, search};
use crate::testing::{TestBuilder, TestCluster};
use crate::{Error, Failure, Result, clients};

type InvariantFn = Box<dyn Fn(&State) -> Result<bool> + Send + Sync>;

/// Creates an [`Explorer`] for an operator and a scenario.
///
/// `operator` is called at the start of each run and after each crash. It may run forever, or spawn tasks and
/// return. If it panics after a perturbation, it is restarted like a container. `scenario` acts as the user,
/// and is never perturbed.
pub fn explore<F>(
    operator: impl Fn(Client) -> F + Send + Sync + 'static,
    scenario: impl AsyncFn(&TestCluster) -> Result<(), Failure> + Send + Sync + 'static,
) -> Explorer
where
    F: Future<Output = ()> + 'static,
{
    Explorer::new(move |client, _| operator(client), scenario)
}

/// The perturbed runs of a quick exploration. The plan starts with one of each kind, which all fit.
const QUICK_RUNS: usize = 16;

/// Configures and runs an exploration; see [the module](mod@super).
#[must_use = "nothing is explored until `run` is called"]
pub struct Explorer {
    pub(super) test_case: TestCaseFn,
    pub(super) cluster: Box<dyn Fn(TestBuilder) -> TestBuilder + Send + Sync>,
    pub(super) manifests: Vec<String>,
    pub(super) user: User,
    pub(super) invariants: Vec<(String, InvariantFn)>,
    pub(super) ignored: IgnoreRules,
    pub(super) kinds: Vec<PerturbationKind>,
    is_quick: bool,
    pub(super) has_pauses: bool,
    pub(super) pace: Pace,
    pub(super) jobs: Option<NonZeroUsize>,
    pub(super) on_progress: Box<dyn Fn(&Progress) + Send + Sync>,
    pub(super) shutdown: CancellationToken,
    budget: usize,
    pub(super) settle_time: Duration,
    pub(super) scenario_timeout: Duration,
    pub(super) has_warm_standby: bool,
    pub(super) replay: Option<String>,
    pub(super) seed: Option<u64>,
}

impl Explorer {
    /// Like [`explore()`], for an operator that also needs the cluster's simulated clock.
    pub fn new<F>(
        operator: impl Fn(Client, Clock) -> F + Send + Sync + 'static,
        scenario: impl AsyncFn(&TestCluster) -> Result<(), Failure> + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + 'static,
    {
        Self::with_context(
            async || Ok(()),
            move |client, clock, _| operator(client, clock),
            async move |cluster: &TestCluster, (): &()| scenario(cluster).await,
        )
    }

    /// Like [`new`](Self::new), with a [`RunContext`] that the operator and the scenario share. `context` is
    /// called at the start of each run, in the run's runtime, so tasks that it spawns end with the run.
    pub fn with_context<C: RunContext, F>(
        context: impl AsyncFn() -> Result<C, Failure> + Send + Sync + 'static,
        operator: impl Fn(Client, Clock, Arc<C>) -> F + Send + Sync + 'static,
        scenario: impl AsyncFn(&TestCluster, &C) -> Result<(), Failure> + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + 'static,
    {
        let context = Arc::new(context);
        let operator = Arc::new(operator);
        let scenario = Arc::new(scenario);

        Self::from_test_case(Box::new(move || {
            let context = context.clone();
            let operator = operator.clone();
            let scenario = scenario.clone();
            async move {
                let context = Arc::new((*context)().await.map_err(Error::for_component("run context"))?);
                Ok(Box::new(Functions { context, operator, scenario }) as Box<dyn TestCase>)
            }
            .boxed_local()
        }))
    }

    pub(super) fn from_test_case(test_case: TestCaseFn) -> Self {
        Self {
            test_case,
            cluster: Box::new(|builder| builder),
            manifests: Vec::new(),
            user: User::admin(),
            invariants: Vec::new(),
            ignored: IgnoreRules::default(),
            kinds: PerturbationKind::ALL.to_vec(),
            is_quick: false,
            has_pauses: true,
            pace: Pace::Paused,
            jobs: None,
            on_progress: Box::new(|progress| tracing::info!("{progress}")),
            shutdown: CancellationToken::new(),
            budget: 200,
            settle_time: Duration::from_secs(360),
            scenario_timeout: Duration::from_secs(3600),
            has_warm_standby: false,
            replay: None,
            seed: None,
        }
    }

    /// Makes at most 16 perturbed runs, with every kind of perturbation among them, for a first answer while you work.
    /// Each run gets all checks, and the report says that the exploration is partial.
    pub fn quick(self) -> Self {
        Self { is_quick: true, ..self }
    }

    /// Uses the whole [budget](Self::budget), which is the default. It undoes [`quick`](Self::quick), for example in CI.
    pub fn strict(self) -> Self {
        Self { is_quick: false, ..self }
    }

    /// Never pauses the scenario, so that a step can interrupt the operator's work on the previous one. The states
    /// between the steps are then not compared.
    pub fn without_pauses(self) -> Self {
        Self { has_pauses: false, ..self }
    }

    /// Lets simulated time pass at most `factor` times as fast as real time, so that calls over a socket finish
    /// before their timeouts. Findings are then confirmed by a repeat. Default: no limit, or 100 if the clean runs
    /// pass only with that. A program always runs in real time.
    pub fn max_speedup(self, factor: u32) -> Self {
        let pace = if self.pace == Pace::Real { Pace::Real } else { Pace::Throttled(factor) };
        Self { pace, ..self }
    }

    /// Sets the number of runs that execute at once, up to 16. Default: one for each core.
    pub fn jobs(self, jobs: NonZeroUsize) -> Self {
        Self { jobs: Some(jobs), ..self }
    }

    /// Calls `report` after each run. Default: a `tracing` event at the info level.
    pub fn on_progress(self, report: impl Fn(&Progress) + Send + Sync + 'static) -> Self {
        Self { on_progress: Box::new(report), ..self }
    }

    /// Ends the exploration with an error when `shutdown` is cancelled.
    pub fn until(self, shutdown: CancellationToken) -> Self {
        Self { shutdown, ..self }
    }

    /// Configures the cluster of each run, for example its CRDs, nodes and controllers. Several calls apply
    /// in order.
    pub fn cluster(self, configure: impl Fn(TestBuilder) -> TestBuilder + Send + Sync + 'static) -> Self {
        let earlier = self.cluster;
        Self { cluster: Box::new(move |builder| configure(earlier(builder))), ..self }
    }

    /// Adds YAML or JSON documents that are applied before the operator starts, such as CRDs and RBAC objects.
    pub fn manifests(mut self, manifests: impl Into<String>) -> Self {
        self.manifests.push(manifests.into());
        self
    }

    /// Runs the operator as a ServiceAccount, which finds permissions that only its recovery paths need.
    /// Default: as a cluster admin.
    pub fn service_account(self, namespace: &str, name: &str) -> Self {
        Self { user: clients::service_account(namespace, name), ..self }
    }

    /// Adds a condition that must hold after every change to the cluster.
    pub fn invariant(
        mut self,
        name: impl Into<String>,
        holds: impl Fn(&State) -> Result<bool> + Send + Sync + 'static,
    ) -> Self {
        self.invariants.push((name.into(), Box::new(holds)));
        self
    }

    /// Excludes a resource, such as `jobs` or `jobs.batch`, from the comparison. Its changes also no longer
    /// keep the cluster from settling.
    pub fn ignore(self, resource: &str) -> Self {
        self.ignore_field(resource, "")
    }

    /// Like [`ignore`](Self::ignore), for one field and everything below it. `path` is spelled as in reports:
    /// `status.attempts`, `spec.containers[].env`, `status.conditions[Ready].reason`.
    pub fn ignore_field(mut self, resource: &str, path: &str) -> Self {
        self.ignored.add(resource, path);
        self
    }

    /// Selects the kinds of perturbation. Default: all.
    pub fn perturbations(self, kinds: impl IntoIterator<Item = PerturbationKind>) -> Self {
        Self { kinds: kinds.into_iter().collect(), ..self }
    }

    /// Limits the number of perturbed runs, which are divided evenly among the kinds of perturbation. Clean
    /// runs and the runs that minimize a finding are not counted. Default: 200.
    pub fn budget(self, runs: usize) -> Self {
        Self { budget: runs, ..self }
    }

    pub(super) fn max_runs(&self) -> usize {
        if self.is_quick { self.budget.min(QUICK_RUNS) } else { self.budget }
    }

    /// Sets the simulated time without changes after which the cluster counts as settled. It must exceed the
    /// operator's longest retry delay; shorter times make runs faster. Default: 6 minutes.
    pub fn settle_time(self, time: Duration) -> Self {
        Self { settle_time: time, ..self }
    }

    /// Sets the simulated time after which a scenario that has not ended fails. Default: one hour.
    pub fn scenario_timeout(self, timeout: Duration) -> Self {
        Self { scenario_timeout: timeout, ..self }
    }

    /// Declares that the operator has standby replicas that fill their caches before they become the leader.
    /// A failover can then [rewind](PerturbationKind::Rewind) every cache, even one that was listed consistently.
    pub fn warm_standby(self) -> Self {
        Self { has_warm_standby: true, ..self }
    }

    /// Runs only the perturbation that a report names, such as `crash@7`, and reports its whole timeline.
    /// Several, separated by commas, get a run each. A suffix such as ` seed=42` sets the seed of all.
    pub fn replay(self, perturbation: impl Into<String>) -> Self {
        let text: String = perturbation.into();
        let lines = text.split(',').map(str::trim);
        let seed = lines.clone().find_map(|line| {
            let (_, seed) = line.split_once(" seed=")?;
            seed.parse::<u64>().ok()
        });

        // A line with another seed keeps its suffix, so that `run` rejects it.
        let suffix = seed.map_or_default(|seed| format!(" seed={seed}"));
        let perturbations: Vec<_> = lines.map(|line| line.trim_suffix(&suffix)).collect();
        Self { replay: Some(perturbations.join(",")), seed, ..self }
    }

    /// Runs the exploration on all cores, and blocks until it is done.
    ///
    /// # Errors
    /// Returns [`ExploreError::Failed`] if there are findings. Returns [`ExploreError::Setup`] if the cluster
    /// does not start, if there is nothing to perturb, or if a perturbation to replay does not occur.
    ///
    /// # Panics
    /// Panics if an invariant or the function that configures the cluster panics.
    pub fn run(&self) -> Result<Report, ExploreError> {
        let report = search::search(self)?;
        if report.findings.is_empty() { Ok(report) } else { Err(ExploreError::Failed(report)) }
    }
}

impl fmt::Debug for Explorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Explorer").field("budget", &self.budget).finish_non_exhaustive()
    }
}
