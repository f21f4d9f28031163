//! The schema of `cluster plan -o json`.
//!
//! A report is converted to a [`Value`] before it is printed. That sorts the keys of each object, so the order of the
//! fields here has no effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_sched::simulation::{Consolidation, Drain, Fit, Placement, WorkloadTemplate};
use serde::Serialize;
use serde_json::Value;

use crate::plan::{Report, VersionSource};

/// The fields of an answer, beside those that every report has.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReportJson<'a, A> {
    #[serde(flatten)]
    answer: A,
    initial_placements: Vec<PlacementJson<'a>>,
    rejected: Vec<PlacementJson<'a>>,
    version: String,
    version_source: &'static str,
    missing_kinds: &'a [&'static str],
    assumptions: &'a [String],
    warnings: &'a [String],
}

#[derive(Serialize)]
struct FitAnswer<'a> {
    workloads: Vec<WorkloadFit<'a>>,
}

#[derive(Serialize)]
struct WorkloadFit<'a> {
    workload: String,
    count: usize,
    /// The number of pods that fit on each node.
    nodes: BTreeMap<&'a str, usize>,
    /// The first pod that does not fit.
    unplaced: Option<PlacementJson<'a>>,
}

#[derive(Serialize)]
struct DrainAnswer<'a> {
    nodes: &'a [String],
    #[serde(flatten)]
    drain: DrainJson<'a>,
}

#[derive(Serialize)]
struct ConsolidationAnswer<'a> {
    removable: Vec<RemovableNode<'a>>,
    kept: Vec<KeptNode<'a>>,
}

#[derive(Serialize)]
struct RemovableNode<'a> {
    node: &'a str,
    drain: DrainJson<'a>,
}

#[derive(Serialize)]
struct KeptNode<'a> {
    node: &'a str,
    reason: &'a str,
}

/// A [`Drain`], whose fields document these.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DrainJson<'a> {
    complete: bool,
    placements: Vec<PlacementJson<'a>>,
    lost: Vec<&'a str>,
    lost_reasons: BTreeMap<&'a str, &'a str>,
    blocking_budgets: &'a [String],
    host_paths: Vec<&'a str>,
    empty_dirs: Vec<&'a str>,
    needs_force: Vec<&'a str>,
    needs_delete_emptydir_data: Vec<&'a str>,
    static_pods: Vec<&'a str>,
}

/// A [`Placement`], with each pod as its `namespace/name`.
#[derive(Serialize)]
struct PlacementJson<'a> {
    pod: &'a str,
    node: Option<&'a str>,
    victims: Vec<&'a str>,
    message: &'a str,
    reasons: &'a BTreeMap<String, usize>,
}

pub(super) fn fit(report: &Report<Vec<(WorkloadTemplate, Fit)>>) -> serde_json::Result<Value> {
    let workloads = report.answer.iter().map(|(workload, fit)| WorkloadFit::new(workload, fit)).collect();
    encode(report, FitAnswer { workloads })
}

pub(super) fn drain(report: &Report<(Vec<String>, Drain)>) -> serde_json::Result<Value> {
    let (nodes, drain) = &report.answer;
    encode(report, DrainAnswer { nodes, drain: DrainJson::new(drain) })
}

pub(super) fn consolidation(report: &Report<Consolidation>) -> serde_json::Result<Value> {
    let Consolidation { removed, kept, .. } = &report.answer;
    let answer = ConsolidationAnswer {
        removable: removed
            .iter()
            .map(|(node, drain)| RemovableNode { node, drain: DrainJson::new(drain) })
            .collect(),
        kept: kept.iter().map(|(node, reason)| KeptNode { node, reason }).collect(),
    };
    encode(report, answer)
}

fn encode<T>(report: &Report<T>, answer: impl Serialize) -> serde_json::Result<Value> {
    let version_source = match report.version.source {
        VersionSource::Configured => "flag",
        VersionSource::Server => "server",
        VersionSource::Kubelets => "kubelets",
        VersionSource::Default => "default",
    };

    serde_json::to_value(ReportJson {
        answer,
        initial_placements: report.initial_placements.iter().map(PlacementJson::new).collect(),
        rejected: report.rejected.iter().map(PlacementJson::new).collect(),
        version: format!("1.{}", report.version.minor),
        version_source,
        missing_kinds: &report.caveats.missing_kinds,
        assumptions: &report.caveats.assumptions,
        warnings: &report.caveats.warnings,
    })
}

impl<'a> WorkloadFit<'a> {
    fn new(workload: &WorkloadTemplate, fit: &'a Fit) -> Self {
        Self {
            workload: workload.to_string(),
            count: fit.count,
            nodes: fit.nodes.iter().map(|(node, count)| (&**node, *count)).collect(),
            unplaced: fit.unplaced.as_ref().map(PlacementJson::new),
        }
    }
}

impl<'a> DrainJson<'a> {
    fn new(drain: &'a Drain) -> Self {
        Self {
            complete: drain.is_complete(),
            placements: drain.placements.iter().map(PlacementJson::new).collect(),
            lost: as_strs(&drain.lost),
            lost_reasons: drain.lost_reasons.iter().map(|(pod, reason)| (&**pod, reason.as_str())).collect(),
            blocking_budgets: &drain.blocking_budgets,
            host_paths: as_strs(&drain.host_paths),
            empty_dirs: as_strs(&drain.empty_dirs),
            needs_force: as_strs(&drain.needs_force),
            needs_delete_emptydir_data: as_strs(&drain.needs_delete_emptydir_data),
            static_pods: as_strs(&drain.static_pods),
        }
    }
}

impl<'a> PlacementJson<'a> {
    fn new(placement: &'a Placement) -> Self {
        Self {
            pod: &placement.pod.key,
            node: placement.node.as_deref(),
            victims: placement.victims.iter().map(|victim| &*victim.key).collect(),
            message: &placement.message,
            reasons: &placement.reasons,
        }
    }
}

fn as_strs(keys: &[Arc<str>]) -> Vec<&str> {
    keys.iter().map(|key| &**key).collect()
}
