//! The annotations and the condition that the mesh writes to its own Node.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::health::PathState;
use super::reconcile::SyncOutcome;
use super::wireguard::PublicKey;
use super::{DEGRADED_CONDITION, Mode};

const MODE_ANNOTATION: &str = "cluster.local/pod-network-mode";
const KEY_ANNOTATION: &str = "cluster.local/wireguard-public-key";
/// The number of problems that a condition's message lists.
const MAX_LISTED: usize = 5;

/// The values that a node publishes for the other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeAnnotations {
    /// The node's mode, or `None` if it does not take part in probing.
    pub(super) mode: Option<Mode>,
    pub(super) public_key: Option<PublicKey>,
}

impl NodeAnnotations {
    pub(super) fn of(node: &Node) -> Self {
        let annotation = |name: &str| node.annotations().get(name);
        Self {
            mode: annotation(MODE_ANNOTATION).and_then(|mode| mode.parse().ok()),
            public_key: annotation(KEY_ANNOTATION).and_then(|key| PublicKey::parse(key)),
        }
    }
}

/// The state of the node's [`DEGRADED_CONDITION`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) is_degraded: bool,
    reason: String,
    pub(super) message: String,
}

impl Condition {
    fn of(node: &Node) -> Option<Self> {
        let conditions = node.status.as_ref()?.conditions.as_ref()?;
        let found = conditions.iter().find(|condition| condition.type_ == DEGRADED_CONDITION)?.clone();
        let reason = found.reason.unwrap_or_default();
        let message = found.message.unwrap_or_default();
        Some(Self { is_degraded: found.status == "True", reason, message })
    }

    /// Summarizes the last sync of each IP family. Returns `None` if nothing is wrong so far, but a node has no
    /// verdict yet, as after a restart.
    pub(super) fn summarize(outcomes: &[&SyncOutcome]) -> Option<Self> {
        let mut failures: Vec<_> =
            outcomes.iter().filter_map(|outcome| outcome.failure.as_ref()).map(ToString::to_string).collect();
        // Both IP families often fail in the same way.
        failures.dedup();
        if !failures.is_empty() {
            return Some(Self {
                is_degraded: true,
                reason: "SyncFailed".to_owned(),
                message: list(&failures),
            });
        }

        let mut unreachable = Vec::new();
        for SyncOutcome { plan, .. } in outcomes {
            unreachable.extend_from_slice(&plan.unreachable);
            unreachable.extend_from_slice(&plan.refused);
        }
        if !unreachable.is_empty() {
            let message = format!("pods are unreachable: {}", list(&unreachable));
            return Some(Self { is_degraded: true, reason: "PeersUnreachable".to_owned(), message });
        }

        let is_pending = outcomes.iter().any(|SyncOutcome { plan, .. }| {
            plan.probes.iter().any(|probe| {
                plan.health
                    .get(&probe.node)
                    .is_some_and(|health| health.state(probe.path) == PathState::Unknown)
            })
        });
        if is_pending {
            return None;
        }
        let message = "no Ready node is known to be unreachable".to_owned();
        Some(Self { is_degraded: false, reason: "PeersReachable".to_owned(), message })
    }
}

fn list(problems: &[String]) -> String {
    match problems.split_at_checked(MAX_LISTED) {
        Some((listed, rest)) if !rest.is_empty() => format!("{}; and {} more", listed.join("; "), rest.len()),
        _ => problems.join("; "),
    }
}

/// The mesh's part of a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Published {
    pub(super) annotations: NodeAnnotations,
    pub(super) condition: Option<Condition>,
}

impl Published {
    pub(super) fn of(node: &Node) -> Self {
        Self { annotations: NodeAnnotations::of(node), condition: Condition::of(node) }
    }

    /// Returns the strategic merge patch of the Node's status that turns `self` into `desired`, if they differ.
    /// Without a desired condition, the current one stays.
    pub(super) fn patch_to(&self, desired: &Self, now: Timestamp) -> Option<Value> {
        let changed_condition =
            desired.condition.as_ref().filter(|new| self.condition.as_ref() != Some(*new));
        if changed_condition.is_none() && self.annotations == desired.annotations {
            return None;
        }

        let mut patch = annotations_patch(desired.annotations);
        if let Some(new) = changed_condition {
            patch["status"] = json!({"conditions": [self.condition_patch(new, now)]});
        }
        Some(patch)
    }

    /// Returns the fields to merge into the condition. The transition time stays unless the status changes.
    fn condition_patch(&self, new: &Condition, now: Timestamp) -> Value {
        let status = if new.is_degraded { "True" } else { "False" };
        let now = now.strftime("%FT%TZ").to_string();
        let mut condition = json!({
            "type": DEGRADED_CONDITION, "status": status, "reason": new.reason, "message": new.message, "lastHeartbeatTime": now,
        });
        if self.condition.as_ref().is_none_or(|old| old.is_degraded != new.is_degraded) {
            condition["lastTransitionTime"] = now.into();
        }
        condition
    }
}

/// Returns the patch that removes the annotations and the condition.
pub(super) fn removal_patch() -> Value {
    let mut patch = annotations_patch(NodeAnnotations::default());
    patch["status"] = json!({"conditions": [{"type": DEGRADED_CONDITION, "$patch": "delete"}]});
    patch
}

fn annotations_patch(NodeAnnotations { mode, public_key }: NodeAnnotations) -> Value {
    let mode = mode.map(|mode| mode.to_string());
    let key = public_key.map(|key| key.to_string());
    json!({"metadata": {"annotations": {MODE_ANNOTATION: mode, KEY_ANNOTATION: key}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_unreachable(count: usize) -> Published {
        let mut outcome = SyncOutcome::default();
        outcome.plan.unreachable = (0..count).map(|number| format!("n{number}")).collect();
        Published { condition: Condition::summarize(&[&outcome]), ..Published::default() }
    }

    #[test]
    fn mesh_condition_is_bounded_and_patched_only_on_change() {
        let [none, one, many] = [0, 1, 7].map(with_unreachable);
        let patch = |from: &Published, to| {
            from.patch_to(to, Timestamp::UNIX_EPOCH).map(|patch| patch["status"]["conditions"][0].clone())
        };
        assert_eq!(patch(&one, &one), None);
        assert_eq!(one.patch_to(&Published::default(), Timestamp::UNIX_EPOCH), None);
        assert_eq!(patch(&none, &one).unwrap()["lastTransitionTime"], "1970-01-01T00:00:00Z");
        let more = patch(&one, &many).unwrap();
        assert_eq!(more["message"], "pods are unreachable: n0; n1; n2; n3; n4; and 2 more");
        assert_eq!(more["lastTransitionTime"], Value::Null);
    }
}
