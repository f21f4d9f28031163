//! The rule by which the Eviction API applies PodDisruptionBudgets (PDBs) to a pod.

use serde_json::Value;

use crate::json::{items, text};

/// The values of a PDB that decide an eviction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Budget {
    /// `status.currentHealthy`.
    pub current_healthy: i64,
    /// `status.desiredHealthy`.
    pub desired_healthy: i64,
    /// `status.disruptionsAllowed`.
    pub disruptions_allowed: i64,
    /// Whether `spec.unhealthyPodEvictionPolicy` is `AlwaysAllow`.
    pub always_allows_unhealthy: bool,
}

/// The state of a pod to which PDBs apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The `Ready` condition is true.
    Ready,
    /// The `Ready` condition is false, unknown or absent.
    Unready,
}

/// The verdict of a pod's PDBs on its eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// No PDB selects the pod.
    Unguarded,
    /// The pod is unready, and may go without consuming a disruption.
    Unhealthy,
    /// The pod may go, and consumes a disruption.
    Disruption,
    /// The PDB allows no disruption now.
    Exhausted,
    /// Several PDBs select the pod, which the Eviction API does not support.
    Ambiguous,
}

impl Budget {
    /// Reads a PDB.
    pub fn of(budget: &Value) -> Self {
        let count = |key: &str| budget["status"][key].as_i64().unwrap_or_default();
        Self {
            current_healthy: count("currentHealthy"),
            desired_healthy: count("desiredHealthy"),
            disruptions_allowed: count("disruptionsAllowed"),
            always_allows_unhealthy: budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow",
        }
    }

    fn allows_unhealthy(&self) -> bool {
        let is_met = self.current_healthy >= self.desired_healthy && self.desired_healthy > 0;
        self.always_allows_unhealthy || is_met
    }
}

impl Health {
    /// Reads a pod. PDBs do not apply to one that is Pending, finished or terminating, so that has no health.
    pub fn of(pod: &Value) -> Option<Self> {
        let is_running = !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed" | "Pending"));
        let is_terminating = !text(&pod["metadata"]["deletionTimestamp"]).is_empty();
        if !is_running || is_terminating {
            return None;
        }

        let conditions = items(&pod["status"]["conditions"]);
        match conditions.iter().find(|condition| condition["type"] == "Ready") {
            Some(ready) if ready["status"] == "True" => Some(Self::Ready),
            _ => Some(Self::Unready),
        }
    }
}

/// Decides the eviction of a pod, given the PDBs that select it.
pub fn decide(health: Health, budgets: &[Budget]) -> Verdict {
    match budgets {
        [] => Verdict::Unguarded,
        [budget] if health == Health::Unready && budget.allows_unhealthy() => Verdict::Unhealthy,
        [budget] if budget.disruptions_allowed > 0 => Verdict::Disruption,
        [_] => Verdict::Exhausted,
        _ => Verdict::Ambiguous,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unready_pod_eviction_follows_unhealthy_pod_policy() {
        let enough = Budget::of(&json!({"status": {"currentHealthy": 2, "desiredHealthy": 2}}));
        let few = Budget::of(&json!({"status": {"currentHealthy": 1, "desiredHealthy": 2}}));
        let always = Budget::of(&json!({"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}}));
        let spare = Budget { disruptions_allowed: 1, ..enough };

        for (budgets, health, expected) in [
            (&[enough][..], Health::Unready, Verdict::Unhealthy),
            (&[enough], Health::Ready, Verdict::Exhausted),
            (&[few], Health::Unready, Verdict::Exhausted),
            (&[always], Health::Unready, Verdict::Unhealthy),
            (&[always], Health::Ready, Verdict::Exhausted),
            (&[spare], Health::Ready, Verdict::Disruption),
            (&[spare, spare], Health::Ready, Verdict::Ambiguous),
            (&[], Health::Ready, Verdict::Unguarded),
        ] {
            assert_eq!(decide(health, budgets), expected, "{budgets:?} {health:?}");
        }
    }

    #[test]
    fn eviction_applies_budgets_only_to_started_pods() {
        let pod = |phase, ready| json!({"status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}});
        assert_eq!(Health::of(&pod("Running", "True")), Some(Health::Ready));
        assert_eq!(Health::of(&pod("Running", "False")), Some(Health::Unready));
        assert_eq!(Health::of(&pod("Pending", "False")), None);
    }
}
