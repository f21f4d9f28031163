//! The answers of `cluster plan`, as text and as JSON.

use std::fmt::Display;
use std::sync::Arc;

use kube_sched::simulation::{Consolidation, Drain, Fit, Placement, WorkloadTemplate};
use serde_json::{Value, json};

use crate::plan::{Caveats, Report, Version, VersionSource};

/// The most entries in one section of the text.
const MAX_ENTRIES: usize = 50;
const NO_CONTROLLER: &str = "Not replaced, for lack of a controller";
const STATIC_PODS: &str = "Static pods that end with their node";

#[derive(Debug)]
pub(super) struct Output {
    pub(super) lines: Vec<String>,
    pub(super) json: Value,
    /// The error to exit with after printing.
    pub(super) failure: Option<&'static str>,
}

impl Output {
    pub(super) fn fit(fits: &[(WorkloadTemplate, Fit)], limit: usize) -> Self {
        let workloads: Value = fits.iter().map(|(workload, fit)| fit_json(workload, fit)).collect();
        let mut output = Self::new(json!({"workloads": workloads}));

        for (workload, fit) in fits {
            let bound = if fit.count == limit { "at least " } else { "" };
            output.paragraph(format!("{workload}: room for {bound}{}.", counted(fit.count, "more pod")));
            output.section("What runs out", fit.unplaced.iter().flat_map(limits));
            output.section("Pods per node", fit.nodes.iter().map(|(node, count)| format!("{node}: {count}")));
        }
        output
    }

    pub(super) fn drain(nodes: &[String], drain: &Drain) -> Self {
        let mut output = Self::new(drain_json(drain));
        output.json["nodes"] = json!(nodes);
        if drain.is_refused() {
            output.failure = Some("kubectl would refuse the drain");
        } else if !drain.is_complete() {
            output.failure = Some("the drain would be blocked, or leave pods without a node");
        }

        let pending = drain.pending().count();
        output.paragraph(format!(
            "Draining {}: {} moved, {pending} Pending, {} not replaced.",
            counted(nodes.len(), "node"),
            counted(drain.placements.len() - pending, "pod"),
            drain.lost.len()
        ));

        output.section("Refused without --force", &drain.needs_force);
        output.section("Refused without --delete-emptydir-data", &drain.needs_delete_emptydir_data);
        output.section("Pending", drain.pending().map(outcome));
        let unowned = drain.lost.iter().filter(|pod| !drain.lost_reasons.contains_key(*pod));
        output.section(NO_CONTROLLER, unowned);
        output.section(
            "Not replaced",
            drain.lost_reasons.iter().map(|(pod, reason)| format!("{pod}: {reason}")),
        );
        output.section("Blocking PodDisruptionBudgets", &drain.blocking_budgets);
        output.section("Preempted", preemptions(&drain.placements));
        output.section("Leave hostPath data behind", &drain.host_paths);
        output.section("Lose emptyDir data", &drain.empty_dirs);
        output.section(STATIC_PODS, &drain.static_pods);
        output.section(
            "Moved",
            drain.placements.iter().filter(|placement| placement.node.is_some()).map(outcome),
        );
        output
    }

    pub(super) fn consolidation(Consolidation { removed, kept, .. }: &Consolidation) -> Self {
        let removable =
            removed.iter().map(|(node, drain)| json!({"node": **node, "drain": drain_json(drain)}));
        let needed = kept.iter().map(|(node, reason)| json!({"node": **node, "reason": reason}));
        let mut output =
            Self::new(json!({"removable": Value::from_iter(removable), "kept": Value::from_iter(needed)}));

        let moves = removed
            .iter()
            .map(|(node, drain)| format!("{node}: {} to move", counted(drain.placements.len(), "pod")));
        output.paragraph(format!(
            "{} of {} could go.",
            removed.len(),
            counted(removed.len() + kept.len(), "node")
        ));
        output.section("Drain and delete, in this order", moves);
        output.section(NO_CONTROLLER, removed.iter().flat_map(|(_, drain)| &drain.lost));
        output.section("Lose emptyDir data", removed.iter().flat_map(|(_, drain)| &drain.empty_dirs));
        output.section(STATIC_PODS, removed.iter().flat_map(|(_, drain)| &drain.static_pods));
        output.section(
            "Keep",
            kept.iter().map(|(node, reason)| format!("{node}: {}", without_preemption(reason))),
        );
        output
    }

    /// Adds the parts that every report has beside its answer.
    pub(super) fn with_context<T>(self, report: &Report<T>) -> Self {
        self.with_initial(&report.initial_placements, &report.rejected)
            .with_caveats(report.version, &report.caveats)
    }

    /// Adds the results for the pods that had no node to begin with, and for those that admission has rejected.
    fn with_initial(mut self, before: &[Placement], rejected: &[Placement]) -> Self {
        self.section(
            "Pending beforehand",
            before.iter().filter(|placement| placement.node.is_none()).map(outcome),
        );
        self.section("Preempted beforehand", preemptions(before));
        self.section(
            "Rejected beforehand",
            rejected.iter().map(|it| format!("{}: {}", it.pod.key, it.message)),
        );

        self.json["initialPlacements"] = before.iter().map(placement_json).collect();
        self.json["rejected"] = rejected.iter().map(placement_json).collect();
        self
    }

    fn with_caveats(mut self, version: Version, caveats: &Caveats) -> Self {
        self.section("Assumed", &caveats.assumptions);
        self.section("Not modelled", &caveats.warnings);
        if matches!(version.source, VersionSource::Kubelets | VersionSource::Default) {
            self.paragraph(format!("If the cluster is not at 1.{}, pass --emulated-version.", version.minor));
        }

        self.json["version"] = format!("1.{}", version.minor).into();
        self.json["versionSource"] = match version.source {
            VersionSource::Configured => "flag",
            VersionSource::Server => "server",
            VersionSource::Kubelets => "kubelets",
            VersionSource::Default => "default",
        }
        .into();
        self.json["missingKinds"] = json!(caveats.missing_kinds);
        self.json["assumptions"] = json!(caveats.assumptions);
        self.json["warnings"] = json!(caveats.warnings);
        self
    }

    fn new(json: Value) -> Self {
        Self { lines: Vec::new(), json, failure: None }
    }

    fn paragraph(&mut self, line: String) {
        if !self.lines.is_empty() {
            self.lines.push(String::new());
        }
        self.lines.push(line);
    }

    fn section(&mut self, title: &str, entries: impl IntoIterator<Item = impl Display>) {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_none() {
            return;
        }

        self.paragraph(format!("{title}:"));
        self.lines.extend(entries.by_ref().take(MAX_ENTRIES).map(|entry| format!("  {entry}")));
        if let more @ 1.. = entries.count() {
            self.lines.push(format!("  and {more} more; -o json lists all"));
        }
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn outcome(placement: &Placement) -> String {
    match &placement.node {
        Some(node) => format!("{} -> {node}", placement.pod.key),
        None => format!("{}: {}", placement.pod.key, without_preemption(&placement.message)),
    }
}

/// Cuts the PostFilter part from a scheduler's message.
fn without_preemption(message: &str) -> &str {
    message.split_once(". ").map_or(message, |(cause, _)| cause)
}

fn limits(unplaced: &Placement) -> Vec<String> {
    if unplaced.reasons.is_empty() {
        return vec![without_preemption(&unplaced.message).to_owned()];
    }
    unplaced.reasons.iter().map(|(reason, nodes)| format!("{}: {reason}", counted(*nodes, "node"))).collect()
}

fn preemptions(placements: &[Placement]) -> impl Iterator<Item = String> {
    placements
        .iter()
        .flat_map(|by| by.victims.iter().map(|victim| format!("{} by {}", victim.key, by.pod.key)))
}

fn fit_json(workload: &WorkloadTemplate, fit: &Fit) -> Value {
    json!({
        "workload": workload.to_string(),
        "count": fit.count,
        "nodes": Value::from_iter(fit.nodes.iter().map(|(node, count)| (&**node, *count))),
        "unplaced": fit.unplaced.as_ref().map(placement_json),
    })
}

fn drain_json(drain: &Drain) -> Value {
    let names = |keys: &[Arc<str>]| Value::from_iter(keys.iter().map(|key| &**key));
    json!({
        "complete": drain.is_complete(),
        "placements": Value::from_iter(drain.placements.iter().map(placement_json)),
        "lost": names(&drain.lost),
        "lostReasons": Value::from_iter(drain.lost_reasons.iter().map(|(pod, reason)| (&**pod, reason.as_str()))),
        "blockingBudgets": drain.blocking_budgets,
        "hostPaths": names(&drain.host_paths),
        "emptyDirs": names(&drain.empty_dirs),
        "needsForce": names(&drain.needs_force),
        "needsDeleteEmptydirData": names(&drain.needs_delete_emptydir_data),
        "staticPods": names(&drain.static_pods),
    })
}

fn placement_json(placement: &Placement) -> Value {
    json!({
        "pod": *placement.pod.key,
        "node": placement.node.as_deref(),
        "victims": Value::from_iter(placement.victims.iter().map(|victim| &*victim.key)),
        "message": placement.message,
        "reasons": placement.reasons,
    })
}
