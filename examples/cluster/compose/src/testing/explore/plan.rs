//! Chooses the perturbations from the trace of the clean run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::perturbation::{END, EventId, LAG, OUTAGE_SECONDS, Perturbation, PerturbationKind, StepFault};
use super::step_gate::Step;
use super::trace::{Event, Trace};

/// A pause between two writes that is at least this long ends a burst of writes.
const PAUSE: Duration = Duration::from_millis(100);
/// Writes and events later than this after the last change are periodic, and are not perturbed.
const TRAILING_TIME: Duration = Duration::from_secs(1);

/// A perturbation with its class. Perturbations of one class are likely to exercise the same code.
struct Candidate {
    class: String,
    perturbation: Perturbation,
}

/// A successful write of the clean run.
struct WritePoint {
    at: Duration,
    number: usize,
    class: String,
}

/// Returns all perturbations of the given kinds, ordered so that every prefix is a varied sample.
pub(super) fn plan(clean: &Trace, kinds: &[PerturbationKind]) -> Vec<Perturbation> {
    let mut lists = Vec::new();
    for kind in PerturbationKind::ALL {
        if kinds.contains(&kind) {
            lists.push(round_robin(by_class(candidates(clean, kind))));
            lists.push(round_robin(by_class(step_candidates(clean, kind))));
        }
    }
    round_robin(lists)
}

/// Returns the perturbations of the operator's requests and watch events.
fn candidates(clean: &Trace, kind: PerturbationKind) -> Vec<Candidate> {
    let end = clean.last_activity + TRAILING_TIME;
    let writes = write_points(clean, end);
    let events: Vec<_> = clean.events().filter(|(at, _)| *at <= end).collect();

    match kind {
        // In real time the position among all writes depends on timing, so writes are numbered by operation.
        PerturbationKind::Crash | PerturbationKind::LostResponse if clean.is_real_time => {
            requests(clean, kind, end)
        }
        PerturbationKind::FailedRead
        | PerturbationKind::RefusedWrite
        | PerturbationKind::Conflict
        | PerturbationKind::Edit => requests(clean, kind, end),
        PerturbationKind::Outage => last_of_each_class(requests(clean, kind, end)),
        PerturbationKind::Crash => per_write(&writes, Perturbation::Crash),
        PerturbationKind::LostResponse => per_write(&writes, Perturbation::LostResponse),
        PerturbationKind::Lag => per_event(&events, Perturbation::Lag),
        PerturbationKind::Disconnect => last_of_each_class(per_event(&events, Perturbation::Disconnect)),
        PerturbationKind::Coalesce => {
            let outages = events.iter().flat_map(|(at, event)| outages(*at, event, &events));
            outages.filter(|outage| !clean.is_real_time || outage.perturbation.duration() <= LAG).collect()
        }
        PerturbationKind::Rewind if clean.is_rewindable => rewinds(&writes),
        PerturbationKind::Rewind => Vec::new(),
    }
}

fn per_write(writes: &[WritePoint], perturb: impl Fn(usize) -> Perturbation) -> Vec<Candidate> {
    writes
        .iter()
        .map(|write| Candidate { class: write.class.clone(), perturbation: perturb(write.number) })
        .collect()
}

fn per_event(events: &[(Duration, &Event)], perturb: impl Fn(EventId) -> Perturbation) -> Vec<Candidate> {
    events
        .iter()
        .map(|(_, event)| Candidate { class: event_class(event), perturbation: perturb(event.id.clone()) })
        .collect()
}

/// Returns the perturbations of the idle operator.
fn step_candidates(clean: &Trace, kind: PerturbationKind) -> Vec<Candidate> {
    match kind {
        PerturbationKind::Crash if clean.writes().next().is_some() => restarts(&clean.steps),
        PerturbationKind::Rewind if clean.is_rewindable => rewinds_before_teardown(clean),
        _ => Vec::new(),
    }
}

fn restarts(steps: &[(Duration, Step)]) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for (_, step) in steps {
        if step.can_pause {
            candidates.push(fault_at_step(step.number, StepFault::Restart));
            candidates.push(fault_at_step(step.number, StepFault::Downtime));
        }
    }

    candidates.push(fault_at_step(END, StepFault::Restart));
    candidates
}

fn fault_at_step(step: usize, fault: StepFault) -> Candidate {
    Candidate { class: format!("{fault:?}"), perturbation: Perturbation::AtStep { step, fault } }
}

/// Returns the rewinds from before the deletions that end the scenario. After them nothing is left to harm.
fn rewinds_before_teardown(clean: &Trace) -> Vec<Candidate> {
    let teardown = clean.steps.iter().rev().take_while(|(_, step)| step.is_deletion);
    let Some((start, step)) = teardown.filter(|(_, step)| step.can_pause).last() else { return Vec::new() };

    let writes = write_points(clean, *start);
    per_write(&writes, |to| Perturbation::AtStep { step: step.number, fault: StepFault::Rewind { to } })
}

fn write_points(clean: &Trace, end: Duration) -> Vec<WritePoint> {
    let writes = clean.writes().filter(|(at, _)| *at <= end);
    writes
        .filter_map(|(at, write)| Some(WritePoint { at, number: write.number?, class: write.operation() }))
        .collect()
}

/// Keeps one candidate of each class, for the perturbations that test shared code, such as a retry loop.
fn last_of_each_class(candidates: Vec<Candidate>) -> Vec<Candidate> {
    let mut last = BTreeMap::new();
    for candidate in candidates {
        last.insert(candidate.class.clone(), candidate);
    }
    last.into_values().collect()
}

fn requests(clean: &Trace, kind: PerturbationKind, end: Duration) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for (at, perturbation) in &clean.candidates {
        if let Perturbation::Request(request_kind, id) = perturbation
            && *request_kind == kind
            && *at <= end
        {
            candidates.push(Candidate { class: id.operation.clone(), perturbation: perturbation.clone() });
        }
    }
    candidates
}

fn event_class(event: &Event) -> String {
    format!("{} {}", event.event_type, event.id.resource)
}

/// Returns the outages from `event` on that hide a deletion, or more states of its object than a shorter one.
fn outages(start: Duration, event: &Event, events: &[(Duration, &Event)]) -> Vec<Candidate> {
    // An outage has an effect if it lasts beyond one of these delays.
    let mut delays = Vec::new();
    if event.event_type == "DELETED" {
        delays.push(Duration::ZERO);
    }
    for (at, other) in events {
        if other.object == event.object && other.id > event.id {
            delays.push(at.saturating_sub(start));
        }
    }

    let mut durations: Vec<_> = delays.into_iter().filter_map(shortest_outage_beyond).collect();
    durations.dedup();
    durations
        .into_iter()
        .map(|seconds| Candidate {
            class: format!("{} {seconds}", event_class(event)),
            perturbation: Perturbation::Coalesce { event: event.id.clone(), seconds },
        })
        .collect()
}

/// Returns the seconds of the shortest outage that lasts longer than `delay`.
fn shortest_outage_beyond(delay: Duration) -> Option<u64> {
    OUTAGE_SECONDS.into_iter().find(|seconds| delay.as_secs() < *seconds)
}

/// Returns the rewinds to the state that caused each write: from the end of the scenario, and from the end of
/// the next burst of writes.
fn rewinds(writes: &[WritePoint]) -> Vec<Candidate> {
    let mut burst_ends = Vec::new();
    for [write, next] in writes.array_windows() {
        if next.at - write.at >= PAUSE {
            burst_ends.push(write.number);
        }
    }

    let mut candidates = per_write(writes, |to| Perturbation::Rewind { to, at: None });
    for write in writes {
        if let Some(&end) = burst_ends.iter().find(|end| **end > write.number) {
            candidates.push(Candidate {
                class: format!("{} burst", write.class),
                perturbation: Perturbation::Rewind { to: write.number, at: Some(end) },
            });
        }
    }
    candidates
}

/// Groups candidates by class, in order of first appearance. Within a class the latest comes first, because
/// the rest of the scenario is less likely to repair its damage.
fn by_class(candidates: Vec<Candidate>) -> Vec<Vec<Perturbation>> {
    let mut indexes = BTreeMap::new();
    let mut classes = Vec::<Vec<Perturbation>>::new();
    for Candidate { class, perturbation } in candidates {
        let index = *indexes.entry(class).or_insert(classes.len());
        if index == classes.len() {
            classes.push(Vec::new());
        }
        classes[index].push(perturbation);
    }

    for class in &mut classes {
        class.reverse();
    }
    classes
}

/// Returns the first item of each list, then the second of each, and so on.
fn round_robin(lists: Vec<Vec<Perturbation>>) -> Vec<Perturbation> {
    let mut ranked: Vec<_> = lists.into_iter().flat_map(|list| list.into_iter().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, perturbation)| perturbation).collect()
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::super::state::ObjectKey;
    use super::super::trace::{Entry, Write};
    use super::*;

    fn clean_trace(is_rewindable: bool) -> Trace {
        let object = || ObjectKey::new("pods", "default", "p");
        let write = |number, verb: &str| {
            let verb = verb.to_owned();
            let subresource = String::new();
            Entry::Write(Write {
                number,
                verb,
                object: object(),
                subresource,
                status: StatusCode::OK,
                revisions: None,
            })
        };
        let event = |number, event_type: &str| {
            let id = EventId { resource: "pods".to_owned(), number };
            Entry::Event(Event { id, object: object(), event_type: event_type.to_owned() })
        };
        let entries = [
            (0, write(Some(1), "create")),
            (0, event(1, "ADDED")),
            (0, write(None, "update")),
            (0, write(Some(2), "patch")),
            (30, write(Some(3), "patch")),
            (30, event(2, "DELETED")),
            (300, write(Some(4), "patch")),
        ];
        let entries = entries.map(|(seconds, entry)| (Duration::from_secs(seconds), entry)).into();
        Trace { entries, is_rewindable, last_activity: Duration::from_secs(30), ..Trace::default() }
    }

    #[test]
    fn plan_alternates_kinds_and_classes() {
        use PerturbationKind::{Coalesce, Crash, Lag, Rewind};
        let check = |kinds: &[PerturbationKind], is_rewindable, expected: &str| {
            let plan = plan(&clean_trace(is_rewindable), kinds);
            assert_eq!(Vec::from_iter(plan.iter().map(ToString::to_string)).join(" "), expected);
        };
        check(&[Lag, Crash, Rewind], false, "crash@1 crash@end lag@pods:1 crash@3 lag@pods:2 crash@2");
        check(&[Coalesce], false, "coalesce@pods:1+60s coalesce@pods:2+1s");
        check(&[Rewind], true, "rewind@end..1 rewind@end..3 rewind@2..1 rewind@end..2");
    }

    #[test]
    fn plan_restarts_at_steps_and_rewinds_before_teardown() {
        let step = |number, seconds, is_deletion| {
            let step = Step { number, is_deletion, can_pause: number > 1, ..Step::default() };
            (Duration::from_secs(seconds), step)
        };
        let steps = vec![step(1, 0, false), step(3, 20, true), step(5, 40, true)];
        let clean = Trace { steps, ..clean_trace(true) };

        let lines = |kind| {
            let planned = round_robin(by_class(step_candidates(&clean, kind)));
            Vec::from_iter(planned.iter().map(ToString::to_string)).join(" ")
        };
        assert_eq!(
            lines(PerturbationKind::Crash),
            "crash@end crash@during:5 crash@before:5 crash@during:3 crash@before:3"
        );
        assert_eq!(lines(PerturbationKind::Rewind), "rewind@before:3..1 rewind@before:3..2");
    }
}
