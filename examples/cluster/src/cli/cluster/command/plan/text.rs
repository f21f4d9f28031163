//! Formats the answers of `cluster plan` for people: a summary, followed by titled lists.

use std::fmt::Display;

use kube_sched::simulation::{Consolidation, Drain, Fit, Placement, WorkloadTemplate};

use crate::check::counted;
use crate::plan::{Report, VersionSource};

/// The most entries that a section shows.
const MAX_ENTRIES: usize = 50;

const NO_CONTROLLER_TITLE: &str = "Not replaced, for lack of a controller";
const EMPTY_DIR_TITLE: &str = "Lose emptyDir data";
const STATIC_PODS_TITLE: &str = "Static pods that end with their node";

/// Returns the lines of a fit. `max` is the number of pods at which the counting has stopped.
pub(super) fn fit(report: &Report<Vec<(WorkloadTemplate, Fit)>>, max: usize) -> Vec<String> {
    let mut text = Text::default();
    for (workload, fit) in &report.answer {
        let bound = if fit.count == max { "at least " } else { "" };
        text.paragraph(format!("{workload}: room for {bound}{}.", counted(fit.count, "more pod")));

        if let Some(unplaced) = &fit.unplaced {
            text.section("What runs out", shortages(unplaced));
        }
        text.section("Pods per node", fit.nodes.iter().map(|(node, count)| format!("{node}: {count}")));
    }
    text.finish(report)
}

pub(super) fn drain(report: &Report<(Vec<String>, Drain)>) -> Vec<String> {
    let (nodes, drain) = &report.answer;
    let pending = drain.pending().count();

    let mut text = Text::default();
    text.paragraph(format!(
        "Draining {}: {} moved, {pending} Pending, {} not replaced.",
        counted(nodes.len(), "node"),
        counted(drain.placements.len() - pending, "pod"),
        drain.lost.len()
    ));

    // Only the loss of a pod that has a controller comes with a reason.
    let without_controller = drain.lost.iter().filter(|pod| !drain.lost_reasons.contains_key(*pod));
    let not_replaced = drain.lost_reasons.iter().map(|(pod, reason)| format!("{pod}: {reason}"));
    let moved = drain.placements.iter().filter(|placement| placement.node.is_some());

    text.section("Refused without --force", &drain.needs_force);
    text.section("Refused without --delete-emptydir-data", &drain.needs_delete_emptydir_data);
    text.section("Pending", drain.pending().map(describe_placement));
    text.section(NO_CONTROLLER_TITLE, without_controller);
    text.section("Not replaced", not_replaced);
    text.section("Blocking PodDisruptionBudgets", &drain.blocking_budgets);
    text.section("Preempted", preemptions(&drain.placements));
    text.section("Leave hostPath data behind", &drain.host_paths);
    text.section(EMPTY_DIR_TITLE, &drain.empty_dirs);
    text.section(STATIC_PODS_TITLE, &drain.static_pods);
    text.section("Moved", moved.map(describe_placement));
    text.finish(report)
}

pub(super) fn consolidation(report: &Report<Consolidation>) -> Vec<String> {
    let Consolidation { removed, kept, .. } = &report.answer;

    let mut text = Text::default();
    text.paragraph(format!("{} of {} could go.", removed.len(), counted(removed.len() + kept.len(), "node")));

    let removals = removed
        .iter()
        .map(|(node, drain)| format!("{node}: {} to move", counted(drain.placements.len(), "pod")));
    let reasons = kept.iter().map(|(node, reason)| format!("{node}: {}", without_preemption(reason)));

    text.section("Drain and delete, in this order", removals);
    text.section(NO_CONTROLLER_TITLE, removed.iter().flat_map(|(_, drain)| &drain.lost));
    text.section(EMPTY_DIR_TITLE, removed.iter().flat_map(|(_, drain)| &drain.empty_dirs));
    text.section(STATIC_PODS_TITLE, removed.iter().flat_map(|(_, drain)| &drain.static_pods));
    text.section("Keep", reasons);
    text.finish(report)
}

/// Paragraphs that are separated by empty lines.
#[derive(Default)]
struct Text {
    lines: Vec<String>,
}

impl Text {
    fn paragraph(&mut self, line: String) {
        if !self.lines.is_empty() {
            self.lines.push(String::new());
        }
        self.lines.push(line);
    }

    /// Adds a titled list, unless it is empty.
    fn section(&mut self, title: &str, entries: impl IntoIterator<Item = impl Display>) {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_none() {
            return;
        }

        self.paragraph(format!("{title}:"));
        for entry in entries.by_ref().take(MAX_ENTRIES) {
            self.lines.push(format!("  {entry}"));
        }

        let omitted = entries.count();
        if omitted > 0 {
            self.lines.push(format!("  and {omitted} more; -o json lists all"));
        }
    }

    /// Adds the sections that every report has after its answer, and returns all lines.
    fn finish<T>(mut self, report: &Report<T>) -> Vec<String> {
        let pending = report.initial_placements.iter().filter(|placement| placement.node.is_none());
        let rejected =
            report.rejected.iter().map(|placement| format!("{}: {}", placement.pod.key, placement.message));

        self.section("Pending beforehand", pending.map(describe_placement));
        self.section("Preempted beforehand", preemptions(&report.initial_placements));
        self.section("Rejected beforehand", rejected);
        self.section("Assumed", &report.caveats.assumptions);
        self.section("Not modelled", &report.caveats.warnings);

        // The library's caveats name no flag, since its other callers have none.
        if matches!(report.version.source, VersionSource::Kubelets | VersionSource::Default) {
            let minor = report.version.minor;
            self.paragraph(format!("If the cluster is not at 1.{minor}, pass --emulated-version."));
        }
        self.lines
    }
}

/// Returns a pod with its node, or with the reason why it has none.
fn describe_placement(placement: &Placement) -> String {
    match &placement.node {
        Some(node) => format!("{} -> {node}", placement.pod.key),
        None => format!("{}: {}", placement.pod.key, without_preemption(&placement.message)),
    }
}

/// Cuts the PostFilter part from a scheduler's message.
fn without_preemption(message: &str) -> &str {
    message.split_once(". ").map_or(message, |(cause, _)| cause)
}

/// Returns the reasons why a pod does not fit, each with the number of nodes that give it.
fn shortages(unplaced: &Placement) -> Vec<String> {
    // A pod that a quota or admission rejects is tried on no node.
    if unplaced.reasons.is_empty() {
        return vec![without_preemption(&unplaced.message).to_owned()];
    }
    unplaced.reasons.iter().map(|(reason, nodes)| format!("{}: {reason}", counted(*nodes, "node"))).collect()
}

/// Returns each preempted pod with the pod that has taken its place.
fn preemptions(placements: &[Placement]) -> impl Iterator<Item = String> {
    placements.iter().flat_map(|preemptor| {
        preemptor.victims.iter().map(|victim| format!("{} by {}", victim.key, preemptor.pod.key))
    })
}
