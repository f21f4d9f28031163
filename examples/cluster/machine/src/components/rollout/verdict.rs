//! Judges a machine's health during its trial. Does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::components::health::{Condition, Reason};
use crate::resolve::rollout::SWITCH_TOGETHER;
use crate::state::rollout::{Change, LocalRollout, Phase, Rollout, TrialState};

/// How long a machine must stay healthy. It exceeds the kubelet's status period.
const SETTLE_TIME: Duration = Duration::from_secs(12);
/// The settle time when all machines change together. It lets them restart and probe each other.
const JOINT_SETTLE_TIME: Duration = Duration::from_secs(30);
/// How long a started machine may have a fault before it reverts a setting.
pub(super) const REVERT_TIME: Duration = Duration::from_secs(120);

/// The faults under which the kubelet evicts pods, so that a trial does not wait for its timeout.
const PRESSURE: [Reason; 4] =
    [Reason::DiskPressure, Reason::VolumesFillDisk, Reason::MemoryPressure, Reason::PIDPressure];
/// The faults that only another start can end.
const TAKEN_PORTS: [Reason; 2] = [Reason::HttpPortTaken, Reason::HttpsPortTaken];
/// The other faults that a change can cause.
const FAULTS: [Reason; 15] = [
    Reason::ForeignCluster,
    Reason::DnsFailing,
    Reason::StoreUnavailable,
    Reason::StoreWritesFailing,
    Reason::StoreCorrupt,
    Reason::QuorumLost,
    Reason::ApiServerUnreachable,
    Reason::ApiServerNotReady,
    Reason::CredentialsRejected,
    Reason::ComponentCrashing,
    Reason::ComponentNotReady,
    Reason::LeaderMissing,
    Reason::NodeNotRegistered,
    Reason::NodeNotReady,
    Reason::PodNetworkDegraded,
];

/// Times a trial, which passes after a period without faults, and fails if it stays unhealthy for too long.
pub(super) struct TrialClock {
    /// The beginning of the trial, or the last time that it was judged healthy.
    last_good: Instant,
    last_fault: Instant,
}

impl TrialClock {
    pub(super) fn new(now: Instant) -> Self {
        Self { last_good: now, last_fault: now }
    }

    /// Whether a healthy verdict is recent enough to stand without another observation.
    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        self.last_good > self.last_fault && now - self.last_good < SETTLE_TIME
    }

    pub(super) fn judge(&mut self, change: &Change, fault: Option<&Condition>, now: Instant) -> TrialState {
        if let Some(fault) = fault {
            self.last_fault = now;
            let evicts = change.sets_any(&["eviction-hard", "system-reserved"]) && is_any(fault, &PRESSURE);
            let limit = match change {
                Change::Settings(_) if evicts || is_any(fault, &TAKEN_PORTS) => SETTLE_TIME,
                Change::Settings(_) => REVERT_TIME,
                Change::Binary { .. } => change.timeout(),
            };

            let has_failed = now - self.last_good >= limit;
            return if has_failed { TrialState::Failed(fault.cause.clone()) } else { TrialState::Trying };
        }

        let settle_time = if change.sets_any(&SWITCH_TOGETHER) { JOINT_SETTLE_TIME } else { SETTLE_TIME };
        if now - self.last_fault < settle_time {
            return TrialState::Trying;
        }
        self.last_good = now;
        TrialState::Healthy
    }
}

/// Returns the first fault that the trial may have caused. A machine that is cut off always has one.
pub(super) fn new_fault<'c>(conditions: &'c [Condition], local: &LocalRollout) -> Option<&'c Condition> {
    let earlier = with_equivalents(local.earlier_faults.clone());
    conditions.iter().find(|condition| {
        let is_new = condition.is(Reason::ApiServerUnreachable) || !earlier.contains(&condition.reason);
        is_new && may_result_from_change(condition)
    })
}

fn may_result_from_change(condition: &Condition) -> bool {
    is_any(condition, &PRESSURE) || is_any(condition, &TAKEN_PORTS) || is_any(condition, &FAULTS)
}

/// Adds the other reason for a full disk. 0.1.3 reports `DiskPressure` where later releases name the volumes, and a
/// kubelet that has just started may do so too. Both reasons are also stored, for the trial of a rollback.
pub(super) fn with_equivalents(mut faults: BTreeSet<String>) -> BTreeSet<String> {
    let full_disk = [Reason::DiskPressure.row().name, Reason::VolumesFillDisk.row().name];
    if full_disk.iter().any(|name| faults.contains(*name)) {
        faults.extend(full_disk.map(String::from));
    }
    faults
}

/// Drops the trial once its rollout has ended or is gone.
pub(super) fn follow_end(local: &mut LocalRollout, stored: Option<&Rollout>) {
    let Some(id) = local.trial.as_ref().and_then(|trial| trial.id.as_ref()) else { return };
    match stored.filter(|rollout| rollout.id == *id).map(|rollout| &rollout.phase) {
        Some(Phase::Running) => return,
        Some(Phase::Stopped(cause)) => local.fail(cause),
        Some(Phase::Complete) | None => {}
    }
    local.trial = None;
}

fn is_any(condition: &Condition, reasons: &[Reason]) -> bool {
    reasons.iter().any(|reason| condition.is(*reason))
}
