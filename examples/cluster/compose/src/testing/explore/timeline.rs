//! Formats the trace of a run as a timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube_store::Revision;

use super::state::ObjectKey;
use super::trace::{Change, Entry, Trace, Write};

/// The number of lines that an excerpt shows before the perturbation, after it, and at the end.
const LINES_BEFORE: usize = 6;
const LINES_AFTER: usize = 12;
const LINES_AT_END: usize = 6;
/// The actor that marks the line of the perturbation.
const PERTURBED: &str = ">>>";

/// The extent of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// The lines around the perturbation, and the last ones.
    Excerpt,
    Full,
}

struct Line {
    at: Duration,
    actor: &'static str,
    /// The number of a successful write.
    number: Option<usize>,
    text: String,
}

/// Returns the operator's writes, the changes that others made to the resources that it uses, and the notes.
pub(super) fn timeline(trace: &Trace, detail: Detail) -> Vec<String> {
    let lines = lines(trace);
    let groups: Vec<_> = lines.chunk_by(|a, b| a.actor == b.actor && a.text == b.text).collect();
    let perturbed = groups.iter().position(|group| group[0].actor == PERTURBED).unwrap_or(0);
    let near_perturbation = perturbed.saturating_sub(LINES_BEFORE)..=perturbed + LINES_AFTER;

    let mut timeline = Vec::new();
    let mut omitted = 0;
    for (index, group) in groups.iter().enumerate() {
        let is_at_end = index + LINES_AT_END >= groups.len();
        if detail == Detail::Excerpt && !near_perturbation.contains(&index) && !is_at_end {
            omitted += 1;
            continue;
        }

        match omitted {
            0 => {}
            // A single line takes no more room than the remark that would replace it.
            1 => timeline.push(format_group(groups[index - 1])),
            _ => timeline.push(format!("{:>10}  ({omitted} lines omitted)", "...")),
        }
        omitted = 0;
        timeline.push(format_group(group));
    }
    timeline
}

/// Formats a line and its immediate repetitions.
fn format_group(group: &[Line]) -> String {
    let Line { at, actor, number, text } = &group[0];
    let number = number.map(|number| format!("#{number} ")).unwrap_or_default();
    let repeats = if group.len() > 1 { format!(" ({} times)", group.len()) } else { String::new() };
    format!("{:>9.3}s  {actor:<8}  {number}{text}{repeats}", at.as_secs_f64())
}

fn lines(trace: &Trace) -> Vec<Line> {
    let used_resources = &trace.watched | &trace.written_resources();
    let changes = ChangeIndex::new(trace);

    // A change that the operator made is shown in the line of its write, and gets no line of its own.
    let own_changes: BTreeSet<_> = trace
        .writes()
        .filter_map(|(at, write)| changes.made_by(at, write))
        .map(|change| (&change.object, change.revision))
        .collect();

    let mut lines = Vec::new();
    for &(at, ref entry) in &trace.entries {
        match entry {
            Entry::Write(write) => {
                let text = describe_write(write, changes.made_by(at, write));
                lines.push(Line { at, actor: "operator", number: write.number, text });
            }
            Entry::Change(Change { object, summary, revision }) => {
                if used_resources.contains(&object.resource) && !own_changes.contains(&(object, *revision)) {
                    let text = format!("{object} {summary}");
                    lines.push(Line { at, actor: "cluster", number: None, text });
                }
            }
            Entry::Perturbed(text) => {
                lines.push(Line { at, actor: PERTURBED, number: None, text: text.clone() });
            }
            Entry::Note(text) => lines.push(Line { at, actor: "", number: None, text: text.clone() }),
            Entry::Event(_) => {}
        }
    }
    lines
}

/// Finds the change that a write of the operator made.
struct ChangeIndex<'a> {
    by_time: BTreeMap<(&'a ObjectKey, Duration), &'a Change>,
    by_revision: BTreeMap<(&'a ObjectKey, Revision), &'a Change>,
}

impl<'a> ChangeIndex<'a> {
    fn new(trace: &'a Trace) -> Self {
        let mut by_time = BTreeMap::new();
        let mut by_revision = BTreeMap::new();
        for (at, change) in trace.changes() {
            by_time.insert((&change.object, at), change);
            by_revision.insert((&change.object, change.revision), change);
        }
        Self { by_time, by_revision }
    }

    fn made_by(&self, at: Duration, write: &'a Write) -> Option<&'a Change> {
        let is_rejected = write.number.is_none();
        if is_rejected {
            return None;
        }

        // In simulated time requests are served one per millisecond, so the time identifies a write's change.
        if let Some(&change) = self.by_time.get(&(&write.object, at)) {
            return Some(change);
        }

        // In real time, it is among the revisions that were committed during the request.
        let mut revisions = write.revisions.clone()?;
        revisions.find_map(|revision| self.by_revision.get(&(&write.object, revision)).copied())
    }
}

fn describe_write(write: &Write, change: Option<&Change>) -> String {
    if write.number.is_none() {
        return format!("{write}: {}", write.status);
    }

    // The summary of a creation or a deletion would only repeat the verb.
    match change {
        Some(change) if !matches!(write.verb.as_str(), "create" | "delete") => {
            format!("{write}: {}", change.summary)
        }
        _ => write.to_string(),
    }
}
