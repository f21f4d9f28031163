//! Tracks node heartbeats: Lease renewals and status updates.

use crate::objects::nodes::{condition, condition_status, is_ready};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use std::time::Duration;

/// The node conditions that are set to `Unknown` when heartbeats stop.
const MONITORED_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// How long a node may go without a heartbeat before it is marked unreachable.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeartbeatGracePeriods {
    pub(super) monitor: Duration,
    /// The grace period from creation for a node that has never reported its status.
    pub(super) startup: Duration,
}

/// A node's last heartbeats, and the time at which they were observed on the controller's clock.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ObservedHeartbeat {
    lease_renew_time: Option<MicroTime>,
    status_heartbeat_time: Option<Time>,
    pub(super) observed_at: Timestamp,
}

impl ObservedHeartbeat {
    /// Returns a copy of the heartbeat whose observation time is shifted by `step`, to compensate for a wall
    /// clock jump.
    pub(super) fn shifted(&self, step: SignedDuration) -> Self {
        Self {
            observed_at: self.observed_at.saturating_add(step).unwrap_or(self.observed_at),
            ..self.clone()
        }
    }
}

/// Whether the node's `Ready` condition is `Unknown`.
pub(super) fn is_unreachable(node: &Node) -> bool {
    condition_status(node, "Ready") == Some("Unknown")
}

/// Updates the observation time if the node's Lease was renewed or its status has a new heartbeat.
pub(super) fn observe_heartbeat(
    previous: Option<&ObservedHeartbeat>,
    node: &Node,
    renewed: Option<MicroTime>,
    now: Timestamp,
) -> ObservedHeartbeat {
    // The controller's own update to `Unknown` leaves `lastHeartbeatTime` unchanged, so it does not count
    // as a heartbeat. A `Ready` condition without that time counts once, when it is first seen.
    let reported = condition(node, "Ready")
        .map(|ready| ready.last_heartbeat_time.clone().unwrap_or(Time(Timestamp::UNIX_EPOCH)));

    let observed_at = match previous {
        Some(previous)
            if previous.lease_renew_time == renewed && previous.status_heartbeat_time == reported =>
        {
            previous.observed_at
        }
        // The startup grace period of a node that has never sent a heartbeat runs from its creation.
        None if reported.is_none() && renewed.is_none() => {
            node.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0)
        }
        _ => now,
    };
    ObservedHeartbeat { lease_renew_time: renewed, status_heartbeat_time: reported, observed_at }
}

/// Whether a node has sent no heartbeat within its grace period.
pub(super) fn is_heartbeat_expired(
    node: &Node,
    heartbeat: &ObservedHeartbeat,
    grace: HeartbeatGracePeriods,
    now: Timestamp,
) -> bool {
    let grace = if condition(node, "Ready").is_none() { grace.startup } else { grace.monitor };
    let limit = SignedDuration::try_from(grace).unwrap_or(SignedDuration::MAX);
    now.duration_since(heartbeat.observed_at) > limit
}

/// Returns how long a node stays ready without another heartbeat.
pub(super) fn remaining_ready_time(
    node: &Node,
    heartbeat: &ObservedHeartbeat,
    grace: HeartbeatGracePeriods,
    now: Timestamp,
) -> Duration {
    // The limit keeps a grace period that stands for "never" from overflowing the timer.
    const LIMIT: Duration = Duration::from_secs(3600);

    let silence = Duration::try_from(now.duration_since(heartbeat.observed_at)).unwrap_or_default();
    if is_ready(node) { grace.monitor.saturating_sub(silence).min(LIMIT) } else { Duration::ZERO }
}

/// Returns the node with its conditions set to `Unknown`, or `None` if it is already unreachable.
pub(super) fn with_unknown_conditions(node: &Node, now: Timestamp) -> Option<Node> {
    if is_unreachable(node) {
        return None;
    }

    let mut updated = node.clone();
    let conditions = updated.status.get_or_insert_default().conditions.get_or_insert_default();
    for type_ in MONITORED_CONDITIONS {
        match conditions.iter_mut().find(|existing| existing.type_ == type_) {
            Some(existing) if existing.status == "Unknown" => {}
            Some(existing) => {
                existing.status = "Unknown".into();
                existing.reason = Some("NodeStatusUnknown".into());
                existing.message = Some("Kubelet stopped posting node status.".into());
                existing.last_transition_time = Some(Time(now));
            }
            None => conditions.push(NodeCondition {
                type_: type_.into(),
                status: "Unknown".into(),
                reason: Some("NodeStatusNeverUpdated".into()),
                message: Some("Kubelet never posted node status.".into()),
                last_heartbeat_time: node.metadata.creation_timestamp.clone(),
                last_transition_time: Some(Time(now)),
            }),
        }
    }
    Some(updated)
}
