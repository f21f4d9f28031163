//! Shows the steps of a procedure, and records them in a report.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;

/// The result of a procedure. Its texts are for people, and may change between releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The steps in order, each an imperative phrase such as "delete the Node".
    pub steps: Vec<String>,
    /// Whether the steps were only planned.
    pub dry_run: bool,
    /// Messages for the operator, such as overridden checks, files written, and what to do next.
    pub notes: Vec<String>,
}

/// Shows a procedure's progress as it happens, and collects its [`Report`].
#[derive(Debug)]
pub struct Reporter {
    pub(crate) progress: Progress,
    is_printing: bool,
    report: Mutex<Report>,
}

impl Reporter {
    pub(super) fn new(progress: Progress) -> Self {
        Self { progress, is_printing: false, report: Mutex::default() }
    }

    /// Returns a reporter that shows the progress on the terminal.
    pub fn printing() -> Self {
        Self { is_printing: true, ..Self::new(Progress::new()) }
    }

    pub(super) fn logged() -> Self {
        Self::new(Progress::logged())
    }

    /// Returns a `Progress` that times one step. It prints only for a [`printing`](Self::printing) reporter.
    pub(super) fn new_timer(&self) -> Progress {
        if self.is_printing { Progress::new() } else { Progress::logged() }
    }

    /// Shows a line, and keeps it as a note.
    pub(super) fn say(&self, line: &str) {
        self.progress.say(line);
        self.report().notes.push(line.trim().to_owned());
    }

    pub(super) fn activity(&self, name: impl Into<String>) -> Activity {
        self.progress.activity(name)
    }

    /// Records `steps`, and yields each with the activity to hold while it is applied. A dry run shows them and
    /// yields none. The caller loops, because an async callback would keep its future from being `Send`.
    pub(super) fn steps<S: Display>(
        &self,
        mut steps: Vec<S>,
        dry_run: bool,
    ) -> impl Iterator<Item = (S, Activity)> {
        if dry_run {
            self.show_dry_run(&steps);
            steps.clear();
        } else {
            self.record(&steps);
        }

        let count = steps.len();
        steps.into_iter().zip(1..).map(move |(step, number)| {
            tracing::debug!("next step: {step}");
            let activity = self.activity(format!("step {number} of {count}: {step}"));
            (step, activity)
        })
    }

    pub(super) fn show_dry_run(&self, steps: &[impl Display]) {
        self.record(steps);
        self.report().dry_run = true;
        self.progress.say(&describe(steps));
    }

    pub(super) fn finish(self) -> Report {
        std::mem::take(&mut self.report())
    }

    pub(super) fn record(&self, steps: &[impl Display]) {
        self.report().steps = steps.iter().map(ToString::to_string).collect();
    }

    fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn describe(steps: &[impl Display]) -> String {
    if steps.is_empty() {
        return "dry run: there is nothing to do".to_owned();
    }

    let mut text = "dry run: nothing was changed; the steps would be".to_owned();
    for (step, number) in steps.iter().zip(1..) {
        text += &format!("\n  {number}. {step}");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::MachineConfig;
    use crate::admin::{ClusterAdminAccess, JoinRole, StatusReport};
    use crate::procedure::*;
    use crate::procedures::join;

    #[test]
    fn report_has_notes_only_of_applied_steps() {
        for (dry_run, notes) in [(true, vec![]), (false, vec!["done".to_owned()])] {
            let reporter = Reporter::logged();
            for _step in reporter.steps(vec!["drain"], dry_run) {
                reporter.say("  done");
            }

            assert_eq!(reporter.finish(), Report { steps: vec!["drain".into()], dry_run, notes });
        }
    }

    #[test]
    fn procedure_futures_are_send() {
        fn require_send(_: impl Send) {}
        let dir = Path::new("unused");
        let access = ClusterAdminAccess::new(dir.into(), None);

        require_send(LeaveProcedure::default().execute());
        require_send(QuorumRecoveryProcedure::default().execute());
        require_send(Restore::default().execute());
        require_send(UninstallProcedure::default().execute());
        require_send(CaRotationProcedure::default().execute(CaRotationPhase::Abort));
        require_send(VersionUpgradeProcedure::new(dir.into(), Default::default()).execute());
        require_send(UpgradeProcedure::new(dir.into()).execute());
        require_send(access.issue_token(JoinRole::Worker, Default::default(), None));
        require_send(Backup::new(dir).execute());
        require_send(join::run(&MachineConfig::new(dir), &Default::default(), &Progress::logged()));
        require_send(StatusReport::read(dir));
        require_send(crate::doctor(&MachineConfig::new(dir)));
        require_send(access.enable_encryption());
    }
}
