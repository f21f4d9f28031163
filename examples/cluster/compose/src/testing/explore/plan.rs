//! Chooses the perturbations from the trace of the clean run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::perturbation::{END, LAG, OUTAGE_SECONDS, Perturbation, PerturbationKind, StepFault};
use super::step_gate::Step;
use super::trace::{Event, Trace};

/// A pause between two writes that is at least this long ends a burst of writes.
const PAUSE: Duration = Duration::from_millis(100);
/// Writes and events later than this after the last change are periodic, and are not perturbed.
const TRAILING_TIME: Duration = Duration::from_secs(1);

/// A perturbation with its class. Perturbations of one class are likely to exercise the same code.
type Candidate = (String, Perturbation);

/// Returns all perturbations of the given kinds, ordered so that every prefix is a varied sample.
pub(super) fn plan(clean: &Trace, kinds: &[PerturbationKind]) -> Vec<Perturbation> {
    let kinds = PerturbationKind::ALL.into_iter().filter(|kind| kinds.contains(kind));
    let lists = kinds.flat_map(|kind| [candidates(clean, kind), step_candidates(clean, kind)]);
    round_robin(lists.map(|candidates| round_robin(by_class(candidates))).collect())
}

fn candidates(clean: &Trace, kind: PerturbationKind) -> Vec<Candidate> {
    let end = clean.last_activity + TRAILING_TIME;
    let writes = write_points(clean, end);
    let events = Vec::from_iter(clean.events().filter(|(at, _)| *at <= end));
    let per_write = |make: fn(usize) -> Perturbation| -> Vec<Candidate> {
        writes.iter().map(|write| (write.class.clone(), make(write.number))).collect()
    };
    match kind {
        PerturbationKind::Crash | PerturbationKind::LostResponse if clean.is_real_time => {
            requests(clean, kind, end)
        }
        PerturbationKind::FailedRead
        | PerturbationKind::RefusedWrite
        | PerturbationKind::Conflict
        | PerturbationKind::Edit => requests(clean, kind, end),
        PerturbationKind::Outage => last_of_each_class(requests(clean, kind, end)),
        PerturbationKind::Crash => per_write(Perturbation::Crash),
        PerturbationKind::LostResponse => per_write(Perturbation::LostResponse),
        PerturbationKind::Lag => events
            .iter()
            .map(|(_, event)| (event_class(event), Perturbation::Lag(event.id.clone())))
            .collect(),
        PerturbationKind::Disconnect => {
            let disconnect = |event: &Event| (event_class(event), Perturbation::Disconnect(event.id.clone()));
            last_of_each_class(events.iter().map(|(_, event)| disconnect(event)))
        }
        PerturbationKind::Coalesce => {
            let outages = events.iter().flat_map(|(at, event)| outages(*at, event, &events));
            outages.filter(|(_, outage)| !clean.is_real_time || outage.duration() <= LAG).collect()
        }
        PerturbationKind::Rewind if clean.is_rewindable => rewinds(&writes),
        PerturbationKind::Rewind => Vec::new(),
    }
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
    let numbers = steps.iter().filter(|(_, step)| step.can_pause).map(|(_, step)| step.number);
    let faults = numbers.flat_map(|step| [(step, StepFault::Restart), (step, StepFault::Downtime)]);

    let candidate = |(step, fault)| (format!("{fault:?}"), Perturbation::AtStep { step, fault });
    faults.chain([(END, StepFault::Restart)]).map(candidate).collect()
}

/// Returns the rewinds from before the deletions that end the scenario. After them nothing is left to harm.
fn rewinds_before_teardown(clean: &Trace) -> Vec<Candidate> {
    let teardown = clean.steps.iter().rev().take_while(|(_, step)| step.is_deletion);
    let Some((start, step)) = teardown.filter(|(_, step)| step.can_pause).last() else { return Vec::new() };

    let candidate = |write: WritePoint| {
        let fault = StepFault::Rewind { to: write.number };
        (write.class, Perturbation::AtStep { step: step.number, fault })
    };
    write_points(clean, *start).into_iter().map(candidate).collect()
}

fn write_points(clean: &Trace, end: Duration) -> Vec<WritePoint> {
    let writes = clean.writes().filter(|(at, _)| *at <= end);
    writes
        .filter_map(|(at, write)| Some(WritePoint { at, number: write.number?, class: write.operation() }))
        .collect()
}

/// Keeps one candidate of each class, for the perturbations that test shared code, such as a retry loop.
fn last_of_each_class(candidates: impl IntoIterator<Item = Candidate>) -> Vec<Candidate> {
    let mut last = BTreeMap::new();
    last.extend(candidates);
    last.into_iter().collect()
}

fn requests(clean: &Trace, kind: PerturbationKind, end: Duration) -> Vec<Candidate> {
    let classify = |(at, candidate): &(Duration, Perturbation)| match candidate {
        Perturbation::Request(other, id) if *other == kind && *at <= end => {
            Some((id.operation.clone(), candidate.clone()))
        }
        _ => None,
    };
    clean.candidates.iter().filter_map(classify).collect()
}

struct WritePoint {
    at: Duration,
    number: usize,
    class: String,
}

fn event_class(event: &Event) -> String {
    format!("{} {}", event.event_type, event.id.resource)
}

/// Returns the outages from `event` on that hide a deletion, or more states of its object than a shorter one.
fn outages(start: Duration, event: &Event, events: &[(Duration, &Event)]) -> Vec<Candidate> {
    let later = events.iter().filter(|(_, other)| other.object == event.object && other.id > event.id);
    let shortest_outage =
        |delay: Duration| OUTAGE_SECONDS.into_iter().find(|seconds| delay.as_secs() < *seconds);
    let delays = later.map(|(at, _)| at.saturating_sub(start));
    let delays = (event.event_type == "DELETED").then_some(Duration::ZERO).into_iter().chain(delays);
    let mut outages = Vec::from_iter(delays.filter_map(shortest_outage));
    outages.dedup();
    let candidate = |seconds| {
        (
            format!("{} {seconds}", event_class(event)),
            Perturbation::Coalesce { event: event.id.clone(), seconds },
        )
    };
    outages.into_iter().map(candidate).collect()
}

/// Returns the rewinds to the state that caused each write: from the end of the scenario, and from the end of
/// the next burst of writes.
fn rewinds(writes: &[WritePoint]) -> Vec<Candidate> {
    let bursts = writes.windows(2).filter(|pair| pair[1].at - pair[0].at >= PAUSE);
    let burst_ends = Vec::from_iter(bursts.map(|pair| pair[0].number));
    let from_end =
        writes.iter().map(|write| (write.class.clone(), Perturbation::Rewind { to: write.number, at: None }));
    let from_burst = writes.iter().filter_map(|write| {
        let at = burst_ends.iter().copied().find(|end| *end > write.number)?;
        Some((format!("{} burst", write.class), Perturbation::Rewind { to: write.number, at: Some(at) }))
    });
    from_end.chain(from_burst).collect()
}

/// Groups candidates by class, in order of first appearance. Within a class the latest comes first, because
/// the rest of the scenario is less likely to repair its damage.
fn by_class(candidates: Vec<Candidate>) -> Vec<Vec<Perturbation>> {
    let mut indexes = BTreeMap::new();
    let mut classes = Vec::<Vec<Perturbation>>::new();
    for (class, perturbation) in candidates {
        let index = *indexes.entry(class).or_insert(classes.len());
        classes.resize_with(indexes.len(), Vec::new);
        classes[index].push(perturbation);
    }
    classes.iter_mut().for_each(|class| class.reverse());
    classes
}

fn round_robin(lists: Vec<Vec<Perturbation>>) -> Vec<Perturbation> {
    let mut ranked = Vec::from_iter(lists.into_iter().flat_map(|list| list.into_iter().enumerate()));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, perturbation)| perturbation).collect()
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::super::perturbation::EventId;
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
                revisions: 0..0,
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
