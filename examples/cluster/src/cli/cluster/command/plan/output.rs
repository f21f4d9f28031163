//! The result of `cluster plan`, in both output formats.

use kube_sched::simulation::{Consolidation, Drain, Fit, WorkloadTemplate};
use serde_json::Value;

use super::{json, text};
use crate::plan::Report;

#[derive(Debug)]
pub(super) struct Output {
    pub(super) lines: Vec<String>,
    pub(super) json: Value,
    /// The reason why the command fails after it has printed the answer.
    pub(super) failure: Option<DrainFailure>,
}

/// The reason why a drain would not succeed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DrainFailure {
    #[error("kubectl would refuse the drain")]
    Refused,
    #[error("the drain would be blocked, or leave pods without a node")]
    Incomplete,
}

impl Output {
    /// `max` is the number of pods at which the counting has stopped.
    pub(super) fn fit(report: &Report<Vec<(WorkloadTemplate, Fit)>>, max: usize) -> serde_json::Result<Self> {
        Ok(Self { lines: text::fit(report, max), json: json::fit(report)?, failure: None })
    }

    pub(super) fn drain(report: &Report<(Vec<String>, Drain)>) -> serde_json::Result<Self> {
        let (_nodes, drain) = &report.answer;
        let failure = if drain.is_refused() {
            Some(DrainFailure::Refused)
        } else if drain.is_complete() {
            None
        } else {
            Some(DrainFailure::Incomplete)
        };

        Ok(Self { lines: text::drain(report), json: json::drain(report)?, failure })
    }

    pub(super) fn consolidation(report: &Report<Consolidation>) -> serde_json::Result<Self> {
        Ok(Self { lines: text::consolidation(report), json: json::consolidation(report)?, failure: None })
    }
}
