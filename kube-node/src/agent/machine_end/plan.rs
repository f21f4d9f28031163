//! The order in which pods are terminated at node shutdown. Pure.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::ShutdownGrace;
use crate::pod::spec::pod_ref;

/// What there is beside the pods' own time for the API server to hear of the last ones.
pub(super) const LAST_WORDS: Duration = Duration::from_secs(5);

/// Pods that end at the same time: the uid of each, and the seconds that it has.
pub(super) type Group = Vec<(String, i64)>;

/// What to do now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Tell these pods to end.
    End(Group),
    /// Look again when one of them is done, at this time at the latest.
    Wait(Timestamp),
    /// The machine may go.
    Done,
}

/// The end of a node's pods.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Those that have not been told yet, and how long the next ones wait for them.
    groups: VecDeque<(Duration, Group)>,
    /// All that have, those that are waited for now last, beginning at `current`.
    told: Vec<String>,
    current: usize,
    until: Timestamp,
    /// The end of the termination message.
    end: Option<Timestamp>,
}

impl Schedule {
    pub(super) fn new(grace: &ShutdownGrace, pods: &[Arc<Pod>]) -> Self {
        let mut groups: VecDeque<(Duration, Group)> =
            grace.periods().map(|period| (period, Group::new())).collect();
        for pod in pods {
            let own = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
            if let Some((period, group)) = groups.get_mut(grace.place(priority(pod))) {
                let longest = i64::try_from(period.as_secs()).unwrap_or(i64::MAX);
                group.push((pod_ref(pod).uid, own.unwrap_or(longest).min(longest)));
            }
        }
        // Nobody waits for those that are not there.
        groups.retain(|(_, group)| !group.is_empty());
        Self { groups, told: Vec::new(), current: 0, until: Timestamp::MIN, end: None }
    }

    /// The next step at `now`; `lasts` says whether a pod is not done.
    pub(super) fn step(&mut self, now: Timestamp, lasts: impl Fn(&str) -> bool) -> Step {
        let any = |pods: &[String]| pods.iter().any(|uid| lasts(uid));
        if now < self.until && self.told.get(self.current..).is_some_and(any) {
            return Step::Wait(self.until);
        }
        if let Some((period, group)) = self.groups.pop_front() {
            self.until = after(now, period);
            self.current = self.told.len();
            self.told.extend(group.iter().map(|(uid, _)| uid.clone()));
            return Step::End(group);
        }
        let end = *self.end.get_or_insert_with(|| after(now, LAST_WORDS));
        if now < end && any(&self.told) { Step::Wait(end) } else { Step::Done }
    }
}

fn after(now: Timestamp, time: Duration) -> Timestamp {
    let time = SignedDuration::try_from(time).unwrap_or(SignedDuration::MAX);
    now.checked_add(time).unwrap_or(Timestamp::MAX)
}

/// A static pod may name no more than the class of its priority, which nobody has looked up for it.
fn priority(pod: &Pod) -> i32 {
    let Some(spec) = &pod.spec else { return 0 };
    spec.priority.unwrap_or(match spec.priority_class_name.as_deref() {
        Some("system-node-critical") => 2_000_001_000,
        Some("system-cluster-critical") => 2_000_000_000,
        _ => 0,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(uid: &str, spec: Value) -> Arc<Pod> {
        let mut spec = spec;
        spec["containers"] = json!([]);
        Arc::new(from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap())
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn end(pods: &[(&str, i64)]) -> Step {
        Step::End(pods.iter().map(|(uid, grace)| ((*uid).to_owned(), *grace)).collect())
    }

    #[test]
    fn pods_end_by_priority_each_within_its_time() {
        let seconds = Duration::from_secs;
        let grace = ShutdownGrace::by_priority([(1000, seconds(20)), (0, seconds(10)), (5000, seconds(5))]);
        let pods = [
            pod("lowest", json!({"priority": -7, "terminationGracePeriodSeconds": 3})),
            pod("none", json!({"terminationGracePeriodSeconds": 3600})),
            pod("below", json!({"priority": 999})),
            pod("exact", json!({"priority": 1000})),
            pod("class", json!({"priorityClassName": "system-node-critical"})),
        ];
        let mut schedule = Schedule::new(&grace, &pods);
        let slow = |uid: &str| uid != "exact";
        assert_eq!(schedule.step(at(0), slow), end(&[("lowest", 3), ("none", 10), ("below", 10)]));
        assert_eq!(schedule.step(at(9), slow), Step::Wait(at(10)));
        assert_eq!(schedule.step(at(10), slow), end(&[("exact", 20)]));
        assert_eq!(schedule.step(at(11), slow), end(&[("class", 5)]), "the one before is done");
        assert_eq!(schedule.step(at(12), slow), Step::Wait(at(16)));
        assert_eq!(schedule.step(at(16), slow), Step::Wait(at(21)), "the API server has to hear of it");
        assert_eq!(schedule.step(at(17), |_| false), Step::Done);
        assert_eq!(schedule.step(at(21), slow), Step::Done, "no longer than that");
    }

    #[test]
    fn nobody_waits_where_there_is_nothing() {
        let grace = ShutdownGrace::new(Duration::from_secs(30), Duration::from_secs(10)).unwrap();
        assert_eq!(Schedule::new(&grace, &[]).step(at(0), |_| true), Step::Done);
        let mut schedule = Schedule::new(&grace, &[pod("a", json!({"priority": 2_000_000_000}))]);
        assert_eq!(schedule.step(at(0), |_| true), end(&[("a", 10)]));
        assert_eq!(schedule.step(at(1), |_| false), Step::Done);
    }
}
