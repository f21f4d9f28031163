//! The tasks that probe one running container.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use k8s_openapi::api::core::v1::{ObjectReference, Probe};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, MissedTickBehavior},
};

use super::{ProbeTarget, ProbeThresholdCounter, action::ProbeOutcome};
use crate::{
    pod::worker_state::ProbeType,
    seam::ContainerId,
    state::{
        events::{KubeletEventRecorder, Level},
        metrics::{KubeletMetrics, ProbeLabels},
    },
};

/// The API's defaults for the fields of a probe.
const DEFAULT_PERIOD_SECONDS: i32 = 10;
const DEFAULT_SUCCESS_THRESHOLD: i32 = 1;
const DEFAULT_FAILURE_THRESHOLD: i32 = 3;

/// The delay after a failed first readiness attempt, so that a new container need not wait a whole period.
const FIRST_READINESS_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before a probe that has panicked starts again.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// The result of a probe that has reached its success or failure threshold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    pub(crate) id: ContainerId,
    pub(crate) kind: ProbeType,
    pub(crate) success: bool,
}

/// The probe tasks of one container. Dropping this value aborts them.
#[derive(Debug)]
pub(crate) struct ProbeTasks {
    /// The startup or liveness probe, whose failure kills the container.
    startup_or_liveness: JoinSet<()>,
    _readiness: JoinSet<()>,
}

/// The state shared by all probes of a container.
#[derive(Clone)]
pub(crate) struct Prober {
    pub(crate) target: ProbeTarget,
    /// How long the container has been running, which counts towards a probe's initial delay.
    pub(crate) container_age: Duration,
    /// The container's object reference, for events.
    pub(crate) object_ref: ObjectReference,
    pub(crate) events: KubeletEventRecorder,
    pub(crate) metrics: KubeletMetrics,
    pub(crate) results: mpsc::Sender<ProbeResult>,
    /// How long a probe may fail without an Event, unless the failure restarts the container.
    pub(crate) quiet_period: Duration,
}

impl ProbeTasks {
    /// Starts the container's startup probe, if it has one.
    pub(crate) fn startup(prober: Prober, jitter: f64) -> Self {
        let mut startup_or_liveness = JoinSet::new();
        if let Some(probe) = prober.target.container.startup_probe.clone() {
            startup_or_liveness.spawn(prober.supervise(probe, ProbeType::Startup, jitter));
        }
        Self { startup_or_liveness, _readiness: JoinSet::new() }
    }

    /// Starts the liveness and readiness probes of a container that has started. `jitter`, in 0..1, delays
    /// the first attempt by that share of the period, so that probes do not all run at once after a kubelet
    /// restart.
    pub(crate) fn liveness_and_readiness(prober: Prober, jitter: f64) -> Self {
        let mut startup_or_liveness = JoinSet::new();
        let mut readiness = JoinSet::new();
        let container = prober.target.container.clone();
        if let Some(probe) = container.liveness_probe.clone() {
            startup_or_liveness.spawn(prober.clone().supervise(probe, ProbeType::Liveness, jitter));
        }
        if let Some(probe) = container.readiness_probe.clone() {
            readiness.spawn(prober.supervise(probe, ProbeType::Readiness, jitter));
        }
        Self { startup_or_liveness, _readiness: readiness }
    }

    /// Aborts all probes except the readiness probe.
    pub(crate) fn stop_all_but_readiness(&mut self) {
        self.startup_or_liveness.abort_all();
    }
}

fn seconds(n: Option<i32>, default: i32) -> Duration {
    Duration::from_secs(u64::try_from(n.unwrap_or(default)).unwrap_or_default())
}

impl Prober {
    fn metric_labels(&self, kind: ProbeType) -> ProbeLabels {
        let ObjectReference { namespace, name, uid, .. } = self.object_ref.clone();
        ProbeLabels {
            namespace: namespace.unwrap_or_default(),
            pod: name.unwrap_or_default(),
            uid: uid.unwrap_or_default().into(),
            container: self.target.container.name.clone(),
            kind: kind.as_str(),
        }
    }

    fn warn(&self, kind: ProbeType, reason: &'static str, detail: &str) {
        let message = format!("{} probe {detail}", kind.as_str());
        self.events.send(self.object_ref.clone(), Level::Warning, reason, message);
    }

    /// Runs a probe until its result is final. A panic would otherwise freeze the container's last result.
    async fn supervise(self, probe: Probe, kind: ProbeType, jitter: f64) {
        // Unwind safety: `run` keeps all of its state to itself.
        while AssertUnwindSafe(self.run(&probe, kind, jitter)).catch_unwind().await.is_err() {
            tracing::error!(container = %self.target.id, kind = kind.as_str(), "a probe panicked, restarting it");
            self.warn(kind, "Unhealthy", "errored and resulted in unknown state: internal error");
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }

    async fn run(&self, probe: &Probe, kind: ProbeType, jitter: f64) {
        let period = seconds(probe.period_seconds, DEFAULT_PERIOD_SECONDS).max(Duration::from_secs(1));
        let initial_delay = seconds(probe.initial_delay_seconds, 0).saturating_sub(self.container_age);
        tokio::time::sleep(initial_delay + period.mul_f64(jitter.clamp(0.0, 1.0))).await;

        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counter = ProbeThresholdCounter::new(
            probe.success_threshold.unwrap_or(DEFAULT_SUCCESS_THRESHOLD),
            probe.failure_threshold.unwrap_or(DEFAULT_FAILURE_THRESHOLD),
        );
        let labels = self.metric_labels(kind);
        let is_first_attempt_early = initial_delay.is_zero() && self.container_age < period;
        let mut is_first = true;
        let mut failing_since = None;

        loop {
            ticks.tick().await;
            let start = Instant::now();
            let outcome = match self.target.probe(probe).await {
                Ok(ProbeOutcome::NotRunning) => continue,
                Ok(outcome) => outcome,
                Err(error) => {
                    self.warn(kind, "Unhealthy", &format!("errored and resulted in unknown state: {error}"));
                    continue;
                }
            };
            let has_failed = matches!(outcome, ProbeOutcome::Failure(_));

            // The first attempt usually runs before the process listens, sooner than upstream's.
            let has_failed_first = is_first && has_failed;
            is_first = false;
            if has_failed_first {
                if kind == ProbeType::Readiness {
                    ticks.reset_after(FIRST_READINESS_RETRY_DELAY);
                } else if is_first_attempt_early {
                    // Not counting this failure leaves the container `failureThreshold` whole periods to start.
                    continue;
                }
            }

            self.metrics.record_probe(&labels, !has_failed, start.elapsed());
            let result = counter.record(!has_failed);
            if has_failed {
                failing_since.get_or_insert(start);
            } else {
                failing_since = None;
            }

            // A failure that restarts the container gets an event even within the quiet period.
            let kills_container = kind != ProbeType::Readiness && result == Some(false);
            let is_quiet = failing_since.is_some_and(|since| since.elapsed() < self.quiet_period);
            if kills_container || !is_quiet {
                self.record_event(kind, outcome);
            }

            // There is no result until a threshold is reached.
            let Some(success) = result else { continue };
            let sent = self.results.send(ProbeResult { id: self.target.id.clone(), kind, success }).await;

            // After a startup result or a liveness failure, the container has either started or will be killed.
            let is_final = kind == ProbeType::Startup || kills_container;
            if is_final || sent.is_err() {
                return;
            }
        }
    }

    fn record_event(&self, kind: ProbeType, outcome: ProbeOutcome) {
        match outcome {
            ProbeOutcome::Warning(text) => self.warn(kind, "ProbeWarning", &format!("warning: {text}")),
            ProbeOutcome::Failure(text) => self.warn(kind, "Unhealthy", &format!("failed: {text}")),
            ProbeOutcome::Success | ProbeOutcome::NotRunning => {}
        }
    }
}
