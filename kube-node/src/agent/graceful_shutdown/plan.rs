//! Computes the order in which pods are terminated during a node shutdown. Does no I/O.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use crate::{
    config::shutdown_grace::ShutdownGrace,
    pod::{spec::priority, uid::PodUid},
};

/// Extra time after the pods' grace periods for reporting their final statuses to the API server.
pub(super) const STATUS_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod with the grace period that it gets in a node shutdown.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodShutdown {
    pub(super) uid: PodUid,
    pub(super) grace_seconds: i64,
}

/// Pods that are terminated together.
#[derive(Debug)]
struct PriorityGroup {
    /// How long the next group waits for this one at most.
    period: Duration,
    pods: Vec<PodShutdown>,
}

/// The next action of a graceful node shutdown.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ShutdownStep {
    /// Terminate these pods.
    Terminate(Vec<PodShutdown>),
    /// Wait until a pod finishes terminating, or until this deadline.
    Wait(Timestamp),
    /// The node shutdown may proceed.
    Done,
}

/// How far one pod has got in a node shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodProgress {
    /// The pods of higher priority have to wait for it.
    Terminating,
    /// Only its status has yet to reach the API server.
    Reporting,
    Done,
}

/// The progress of terminating a node's pods in priority groups.
#[derive(Debug)]
pub(super) struct ShutdownSchedule {
    /// The groups that are not terminating yet, lowest priority first.
    groups: VecDeque<PriorityGroup>,
    /// The group whose termination was requested last.
    current_group: Option<TerminatingGroup>,
    /// All pods whose termination has been requested.
    terminating: Vec<PodUid>,
    /// The deadline for reporting the final pod statuses, once all groups have had their time.
    flush_deadline: Option<Timestamp>,
}

/// A priority group for which the next one waits until `deadline` at most.
#[derive(Debug)]
struct TerminatingGroup {
    pods: Vec<PodUid>,
    deadline: Timestamp,
}

impl ShutdownSchedule {
    pub(super) fn new(grace: &ShutdownGrace, pods: &[Arc<Pod>]) -> Self {
        let mut groups: VecDeque<PriorityGroup> =
            grace.periods().map(|period| PriorityGroup { period, pods: Vec::new() }).collect();
        for pod in pods {
            let Some(group) = groups.get_mut(grace.group_index(priority(pod))) else { continue };

            // The group's period limits the pod's own grace period, and is the default for it.
            let max_grace = i64::try_from(group.period.as_secs()).unwrap_or(i64::MAX);
            let pod_grace = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
            let grace_seconds = pod_grace.unwrap_or(max_grace).min(max_grace);
            group.pods.push(PodShutdown { uid: PodUid::of(pod), grace_seconds });
        }

        // Skip empty groups, so that their periods are not waited for.
        groups.retain(|group| !group.pods.is_empty());
        Self { groups, current_group: None, terminating: Vec::new(), flush_deadline: None }
    }

    /// Returns the next action at time `now`. `progress` takes a pod's UID.
    pub(super) fn next_step(
        &mut self,
        now: Timestamp,
        progress: impl Fn(&str) -> PodProgress,
    ) -> ShutdownStep {
        if let Some(current) = &self.current_group
            && now < current.deadline
            && current.pods.iter().any(|uid| progress(uid.as_str()) == PodProgress::Terminating)
        {
            return ShutdownStep::Wait(current.deadline);
        }

        if let Some(group) = self.groups.pop_front() {
            let pods: Vec<PodUid> = group.pods.iter().map(|pod| pod.uid.clone()).collect();
            self.terminating.extend_from_slice(&pods);
            self.current_group = Some(TerminatingGroup { pods, deadline: deadline_after(now, group.period) });
            return ShutdownStep::Terminate(group.pods);
        }

        // All groups have had their time. The wait for their statuses is short, since the API server may be down.
        let end = *self.flush_deadline.get_or_insert_with(|| deadline_after(now, STATUS_FLUSH_TIMEOUT));
        let is_done = self.terminating.iter().all(|uid| progress(uid.as_str()) == PodProgress::Done);
        if is_done || now >= end { ShutdownStep::Done } else { ShutdownStep::Wait(end) }
    }
}

fn deadline_after(now: Timestamp, time: Duration) -> Timestamp {
    let time = SignedDuration::try_from(time).unwrap_or(SignedDuration::MAX);
    now.checked_add(time).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{PodProgress::*, *};

    fn pod(uid: &str, spec: Value) -> Arc<Pod> {
        let mut spec = spec;
        spec["containers"] = json!([]);
        Arc::new(from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap())
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn terminate_step(pods: &[(&str, i64)]) -> ShutdownStep {
        let pods = pods.iter().map(|&(uid, grace_seconds)| PodShutdown { uid: uid.into(), grace_seconds });
        ShutdownStep::Terminate(pods.collect())
    }

    #[test]
    fn shutdown_terminates_pods_by_priority_within_grace_periods() {
        let seconds = Duration::from_secs;
        let grace = ShutdownGrace::by_priority([(1000, seconds(20)), (0, seconds(10)), (5000, seconds(5))]);
        let pods = [
            pod("lowest", json!({"priority": -7, "terminationGracePeriodSeconds": 3})),
            pod("none", json!({"terminationGracePeriodSeconds": 3600})),
            pod("below", json!({"priority": 999})),
            pod("exact", json!({"priority": 1000})),
            pod("class", json!({"priorityClassName": "system-node-critical"})),
        ];
        let mut schedule = ShutdownSchedule::new(&grace, &pods);
        let slow = |uid: &str| if uid == "exact" { Done } else { Terminating };
        assert_eq!(
            schedule.next_step(at(0), slow),
            terminate_step(&[("lowest", 3), ("none", 10), ("below", 10)])
        );
        assert_eq!(schedule.next_step(at(9), slow), ShutdownStep::Wait(at(10)));
        assert_eq!(schedule.next_step(at(10), slow), terminate_step(&[("exact", 20)]));
        assert_eq!(
            schedule.next_step(at(11), slow),
            terminate_step(&[("class", 5)]),
            "the one before is done"
        );
        assert_eq!(schedule.next_step(at(12), slow), ShutdownStep::Wait(at(16)));
        assert_eq!(
            schedule.next_step(at(16), slow),
            ShutdownStep::Wait(at(21)),
            "the API server has to hear of it"
        );
        assert_eq!(schedule.next_step(at(17), |_| Done), ShutdownStep::Done);
        assert_eq!(schedule.next_step(at(21), slow), ShutdownStep::Done, "no longer than that");
    }

    #[test]
    fn shutdown_skips_empty_priority_groups() {
        let grace = ShutdownGrace::new(Duration::from_secs(30), Duration::from_secs(10)).unwrap();
        assert_eq!(ShutdownSchedule::new(&grace, &[]).next_step(at(0), |_| Terminating), ShutdownStep::Done);
        let mut schedule = ShutdownSchedule::new(&grace, &[pod("a", json!({"priority": 2_000_000_000}))]);
        assert_eq!(schedule.next_step(at(0), |_| Terminating), terminate_step(&[("a", 10)]));
        assert_eq!(schedule.next_step(at(1), |_| Done), ShutdownStep::Done);
    }

    #[test]
    fn shutdown_waits_only_briefly_for_unreported_status() {
        let grace = ShutdownGrace::each(Duration::from_secs(120));
        let mut schedule = ShutdownSchedule::new(&grace, &[pod("a", json!({}))]);
        assert_eq!(schedule.next_step(at(0), |_| Terminating), terminate_step(&[("a", 120)]));
        assert_eq!(schedule.next_step(at(1), |_| Reporting), ShutdownStep::Wait(at(6)));
    }
}
