//! The tasks that probe one running container.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Probe};
use tokio::{sync::mpsc, task::JoinSet};

use super::{Counter, Target};
use crate::{
    events::{Level, Recorder},
    metrics::{Metrics, Probed},
    seam::ContainerId,
};

/// Which probe spoke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerdictKind {
    Startup,
    Liveness,
    Readiness,
}

impl VerdictKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// A probe's thresholds were reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) id: ContainerId,
    pub(crate) kind: VerdictKind,
    pub(crate) success: bool,
}

/// The running probes of one container; dropping it ends them.
#[derive(Debug)]
pub(crate) struct Probing {
    /// The probes that may end the container.
    deciding: JoinSet<()>,
    _readiness: JoinSet<()>,
}

/// What all probes of a container need.
#[derive(Clone)]
pub(crate) struct Prober {
    pub(crate) target: Target,
    /// The container as events name it.
    pub(crate) about: ObjectReference,
    pub(crate) events: Recorder,
    pub(crate) metrics: Metrics,
    pub(crate) verdicts: mpsc::Sender<Verdict>,
}

impl Probing {
    /// Probes whether the container has started up.
    pub(crate) fn startup(prober: Prober, spread: f64) -> Self {
        let mut deciding = JoinSet::new();
        if let Some(probe) = prober.target.container.startup_probe.clone() {
            deciding.spawn(prober.run(probe, VerdictKind::Startup, spread));
        }
        Self { deciding, _readiness: JoinSet::new() }
    }

    /// Probes a container that has started up. `spread` in 0..1 shifts the first attempt, so that probes of a restarted kubelet do not come all at once.
    pub(crate) fn steady(prober: Prober, spread: f64) -> Self {
        let (mut deciding, mut readiness) = (JoinSet::new(), JoinSet::new());
        let container = prober.target.container.clone();
        if let Some(probe) = container.liveness_probe.clone() {
            deciding.spawn(prober.clone().run(probe, VerdictKind::Liveness, spread));
        }
        if let Some(probe) = container.readiness_probe.clone() {
            readiness.spawn(prober.run(probe, VerdictKind::Readiness, spread));
        }
        Self { deciding, _readiness: readiness }
    }

    /// Ends all probes but the one that says whether the container serves.
    pub(crate) fn only_readiness(&mut self) {
        self.deciding.abort_all();
    }
}

fn seconds(n: Option<i32>, default: i32) -> Duration {
    Duration::from_secs(u64::try_from(n.unwrap_or(default)).unwrap_or_default())
}

impl Prober {
    fn probed(&self, kind: VerdictKind) -> Probed {
        let ObjectReference { namespace, name, uid, .. } = self.about.clone();
        let [namespace, pod, uid] = [namespace, name, uid].map(Option::unwrap_or_default);
        Probed { namespace, pod, uid, container: self.target.container.name.clone(), kind: kind.as_str() }
    }

    async fn run(self, probe: Probe, kind: VerdictKind, spread: f64) {
        let period = seconds(probe.period_seconds, 10).max(Duration::from_secs(1));
        tokio::time::sleep(seconds(probe.initial_delay_seconds, 0) + period.mul_f64(spread.clamp(0.0, 1.0)))
            .await;
        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut counter =
            Counter::new(probe.success_threshold.unwrap_or(1), probe.failure_threshold.unwrap_or(3));
        let mut may_be_early = kind == VerdictKind::Readiness;
        let probed = self.probed(kind);
        loop {
            ticks.tick().await;
            let began = tokio::time::Instant::now();
            let result = self.target.probe(&probe).await;
            self.metrics.probed(&probed, result.is_ok(), began.elapsed());
            // The first attempt usually comes before the program listens, which should not cost it a whole period.
            if std::mem::take(&mut may_be_early) && result.is_err() {
                ticks.reset_after(Duration::from_secs(1));
            }
            let event = match &result {
                Ok(warning) => {
                    warning.as_ref().map(|warning| ("ProbeWarning", format!("warning: {warning}")))
                }
                Err(error) => Some(("Unhealthy", format!("failed: {error}"))),
            };
            if let Some((reason, what)) = event {
                self.events.send(
                    self.about.clone(),
                    Level::Warning,
                    reason,
                    format!("{} probe {what}", kind.as_str()),
                );
            }
            let Some(success) = counter.record(result.is_ok()) else { continue };
            let verdict = Verdict { id: self.target.id.clone(), kind, success };
            // Of these no other verdict is of use: the container is stopped, or has started.
            let is_last = kind == VerdictKind::Startup || (kind == VerdictKind::Liveness && !success);
            if self.verdicts.send(verdict).await.is_err() || is_last {
                return;
            }
        }
    }
}
