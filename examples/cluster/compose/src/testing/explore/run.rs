//! One run: a new cluster, the operator, the scenario, and the wait for the cluster to settle.

use std::cell::RefCell;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube::Client;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::observer::{Observer, list_and_watch};
use super::pace::Pace;
use super::pause::{PauseLog, Pauses};
use super::perturbation::{DOWNTIME, END, LAG, Perturbation, PerturbationKind, WRITE_OUTAGE};
use super::proxy::Proxy;
use super::recorder::Recorder;
use super::reference::{Expectation, Reference};
use super::startup::start_cluster;
use super::state::{CONTEXT, ObjectKey, is_resource, qualified_resource};
use super::step_gate::{PendingStep, StepGate};
use super::test_case::{TestCase, panic_message};
use super::trace::Trace;
use super::violation::Violation;
use super::{Explorer, State, Symptom};
use crate::testing::TestCluster;
use crate::{Error, Result, explained};

/// The number of restarts after a panic in a perturbed run. Exiting on an error is a valid way to recover.
const MAX_PANIC_RESTARTS: u64 = 3;
/// The time within which a cluster must settle, in multiples of the settle time.
const SETTLE_LIMIT: u32 = 5;
/// The least time that a cluster gets to settle in real time, which depends on the machine's load.
const MIN_REAL_SETTLE_LIMIT: Duration = Duration::from_secs(60);
/// The extra time that a run gets to reach the clean run's end state, in multiples of the settle time.
const GRACE_PERIODS: u32 = 3;

/// The result of a run.
pub(super) struct Outcome {
    pub(super) perturbation: Perturbation,
    pub(super) seed: u64,
    pub(super) trace: Trace,
    pub(super) state: State,
    pub(super) violation: Option<Violation>,
    pub(super) output: String,
    pub(super) is_program: bool,
    pub(super) notes: Vec<String>,
    pub(super) pause_log: PauseLog,
}

impl Outcome {
    pub(super) fn symptom(&self) -> Option<Symptom> {
        self.violation.as_ref().map(|violation| violation.symptom)
    }

    pub(super) fn is_unreached(&self) -> bool {
        self.perturbation.kind().is_some() && self.trace.perturbation().is_none()
    }
}

/// The parameters of a run.
#[derive(Clone, Copy)]
pub(super) struct RunSpec<'a> {
    pub(super) perturbation: &'a Perturbation,
    pub(super) reference: Option<&'a Reference<'a>>,
    pub(super) pauses: Pauses,
}

/// Performs a run in a runtime of its own, so that none of its tasks outlive it.
pub(super) fn run(explorer: &Explorer, pace: Pace, spec: RunSpec<'_>) -> Result<Outcome> {
    let runtime = pace.runtime().map_err(Error::for_component("explore"))?;
    let running = explorer.shutdown.run_until_cancelled(perform(explorer, pace, spec));
    runtime.block_on(running).unwrap_or_else(|| Err(Error::for_component("explore")("interrupted")))
}

async fn perform(explorer: &Explorer, pace: Pace, spec: RunSpec<'_>) -> Result<Outcome> {
    let test_case = (explorer.test_case)().await?;
    let mut cluster = start_cluster(explorer, spec.perturbation, test_case.setup()).await?;
    let (mut state, changes) = list_and_watch(cluster.store().as_ref()).await?;
    state.log = Some(Vec::new());

    let proxy = Arc::new(new_proxy(explorer, pace, spec.perturbation, &cluster, &*test_case));
    let (gate, steps) = StepGate::new();
    if !proxy.is_program {
        // The operator and the components already have their clients, so only the scenario passes the gate.
        cluster.cluster.transport = gate.clone().wrap_transport(cluster.cluster.transport.clone());
    }

    let state = RefCell::new(state);
    let recorder = &*proxy.recorder;
    let test_case = &*test_case;
    let observer = Observer { explorer, test_case, api: cluster.api(), recorder, state: &state };
    let run = Run {
        explorer,
        test_case,
        cluster: &cluster,
        recorder,
        state: &state,
        proxy: &proxy,
        reference: spec.reference,
        pauses: spec.pauses,
        pause_log: RefCell::default(),
    };

    let violation = tokio::select! {
        biased;
        failed = observer.follow(changes) => failed?,
        violation = recorder.failed() => Some(violation),
        violation = run.supervise_operator() => Some(violation?),
        violation = run.cluster_stopped() => Some(violation),
        result = run.drive(&gate, steps) => result.err(),
    };
    let notes = if violation.is_none() { run.validate().await? } else { Vec::new() };

    let trace = std::mem::take(&mut *recorder.trace());
    Ok(Outcome {
        perturbation: spec.perturbation.clone(),
        seed: cluster.seed(),
        trace,
        state: run.current_state(),
        violation,
        is_program: proxy.is_program,
        notes,
        output: test_case.output(),
        pause_log: run.pause_log.take(),
    })
}

fn new_proxy(
    explorer: &Explorer,
    pace: Pace,
    perturbation: &Perturbation,
    cluster: &TestCluster,
    test_case: &dyn TestCase,
) -> Proxy {
    let recorder = Recorder::new(pace);
    let is_program = test_case.is_program();

    // The requests of a program carry its own credentials.
    let upstream = if is_program {
        Client::new(cluster.api().clone(), "default")
    } else {
        cluster.client_as(explorer.user.clone())
    };

    Proxy {
        upstream,
        is_program,
        user: explorer.user.clone(),
        store: cluster.store().clone(),
        recorder: Arc::new(recorder),
        perturbation: perturbation.clone(),
        pace,
        has_warm_standby: explorer.has_warm_standby,
        state: parking_lot::Mutex::default(),
    }
}

pub(super) struct Run<'a> {
    pub(super) explorer: &'a Explorer,
    test_case: &'a dyn TestCase,
    cluster: &'a TestCluster,
    pub(super) recorder: &'a Recorder,
    pub(super) state: &'a RefCell<State>,
    pub(super) proxy: &'a Arc<Proxy>,
    pub(super) reference: Option<&'a Reference<'a>>,
    pub(super) pauses: Pauses,
    pub(super) pause_log: RefCell<PauseLog>,
}

impl Run<'_> {
    /// Runs the operator, and restarts it after each crash. Returns only if it fails too often.
    async fn supervise_operator(&self) -> Result<Violation> {
        let mut restarts = match self.proxy.perturbation.kind() {
            // A clean run gives the operator no reason to fail.
            None => 0,
            // An operator that exits on an error does so after every restart for as long as the outage lasts.
            Some(PerturbationKind::Outage) => {
                MAX_PANIC_RESTARTS + WRITE_OUTAGE.as_secs() / DOWNTIME.as_secs()
            }
            Some(_) => MAX_PANIC_RESTARTS,
        };
        loop {
            let (client, crash) = self.proxy.connect();
            let operator = self.test_case.operate(self.cluster, self.proxy, client);
            if let Some(violation) = crash.run_until_cancelled(operator).await.transpose()? {
                self.proxy.disconnect();
                if restarts == 0 {
                    return Ok(violation);
                }
                restarts -= 1;
                let has_exited = violation.symptom == Symptom::OperatorExited;
                self.recorder.note(if has_exited { "the operator exits" } else { "the operator panics" });
            }

            sleep(DOWNTIME).await;
            self.recorder.note("the operator starts again");
        }
    }

    async fn cluster_stopped(&self) -> Violation {
        let supervisor = self.cluster.assembly().supervisor();
        supervisor.shutdown().cancelled_owned().await;
        let cause = supervisor
            .failure()
            .map_or_else(|| "it must not stop the cluster".to_owned(), |error| error.to_string());
        Violation::new(Symptom::ScenarioFailed, &cause)
    }

    async fn drive(&self, gate: &StepGate, steps: mpsc::Receiver<PendingStep>) -> Result<(), Violation> {
        tokio::select! {
            biased;
            result = self.run_scenario(gate) => result?,
            violation = self.admit_steps(steps) => return Err(violation),
        }

        self.perturb_before(END).await;
        if let Perturbation::Rewind { at: None, .. } = self.proxy.perturbation {
            sleep(LAG).await;
            self.proxy.rewind();
        }

        match self.reference {
            Some(reference) => self.settle_and_compare(&reference.end).await,
            None => self.settle().await,
        }
    }

    pub(super) async fn settle_and_compare(&self, expected: &Expectation<'_>) -> Result<(), Violation> {
        self.settle().await?;
        // A periodic resync may still repair the difference.
        for _ in 0..GRACE_PERIODS {
            if self.compare(expected).is_ok() {
                return Ok(());
            }
            sleep(self.explorer.settle_time).await;
            self.settle().await?;
        }
        self.compare(expected)
    }

    async fn run_scenario(&self, gate: &StepGate) -> Result<(), Violation> {
        let scenario = self.test_case.scenario(self.cluster, self.proxy, gate);
        let message = match AssertUnwindSafe(scenario).catch_unwind().await {
            Ok(Ok(())) => {
                self.recorder.note("the scenario ends");
                return Ok(());
            }
            Ok(Err(error)) => explained(&*error),
            Err(panic) => panic_message(&*panic).to_owned(),
        };
        Err(self.scenario_failure(&message))
    }

    /// Waits until nothing has happened for the settle time, and no perturbation is in effect.
    async fn settle(&self) -> Result<(), Violation> {
        self.wait_until_quiet(self.explorer.settle_time.saturating_add(self.proxy.perturbation.duration()))
            .await
    }

    /// Waits until nothing has happened for `settle_time`. Fails if the cluster is still changing after
    /// [`SETTLE_LIMIT`] such periods, not counting the time that a program takes to start.
    pub(super) async fn wait_until_quiet(&self, settle_time: Duration) -> Result<(), Violation> {
        let minimum = if self.proxy.pace == Pace::Real { MIN_REAL_SETTLE_LIMIT } else { Duration::ZERO };
        let limit = settle_time.saturating_mul(SETTLE_LIMIT).max(minimum);
        let mut deadline = self.recorder.elapsed().saturating_add(limit);

        loop {
            // A program that does not start fails the run by itself.
            while self.proxy.is_starting() {
                sleep(DOWNTIME).await;
                deadline = deadline.saturating_add(DOWNTIME);
            }

            let settled_at = self.recorder.trace().last_activity.saturating_add(settle_time);
            let now = self.recorder.elapsed();
            if now >= settled_at {
                return Ok(());
            }
            if now >= deadline {
                return Err(self.still_changing());
            }
            sleep(settled_at - now).await;
        }
    }

    /// Returns the state of the cluster together with that of the run's context.
    pub(super) fn current_state(&self) -> State {
        let mut state = self.state.borrow().copy();
        let external = self.test_case.external_state();
        if !external.is_null() {
            let object = json!({"metadata": {"name": "run"}, "state": external});
            state.apply(&ObjectKey::new(CONTEXT, "", "run"), Some(object.to_string().into()));
        }
        state
    }

    /// Validates the checks of an exploration against its clean run, and returns notes.
    async fn validate(&self) -> Result<Vec<String>> {
        if self.proxy.perturbation != Perturbation::Clean {
            return Ok(Vec::new());
        }

        self.check_resource_names()?;
        self.test_case.validate(self.cluster).await
    }

    /// Fails if an invariant or an ignore rule can have had no effect.
    fn check_resource_names(&self) -> Result<()> {
        let state = self.state.borrow();
        if let Some(name) = state.aliases.first_unknown() {
            return Err(Error::Invalid(format!(
                "an invariant reads {name:?}, which the cluster does not serve"
            )));
        }

        let mut known = self.current_state().changed;
        known.extend(
            self.cluster.api().kinds().iter().map(|kind| qualified_resource(&kind.group, &kind.plural)),
        );
        for name in self.explorer.ignored.resources() {
            if !known.iter().any(|resource| is_resource(name, resource)) {
                return Err(Error::Invalid(format!(
                    "cannot ignore {name:?}: expected the lower-case plural of a resource"
                )));
            }
        }
        Ok(())
    }

    fn still_changing(&self) -> Violation {
        let trace = self.recorder.trace();
        let text = trace.changes().last().map_or_default(|(_, change)| {
            let object = self.state.borrow().generated.replace(&change.object.to_string());
            format!("{object} keeps changing\nlast change: {}", change.summary)
        });
        Violation::new(Symptom::NeverSettles, &text)
    }

    pub(super) fn compare(&self, expected: &Expectation<'_>) -> Result<(), Violation> {
        let state = self.current_state();
        let trace = self.recorder.trace();
        if let Some(write) = trace.endless_retry(expected.trace, self.recorder.elapsed()) {
            let text = state.generated.replace(&format!("{write} keeps failing with {}", write.status));
            return Err(Violation::new(Symptom::NeverSettles, &text));
        }

        let differences = expected.baseline.differences(&state, self.proxy.perturbation.caches());
        match Violation::from_differences(&differences) {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }
}
