//! Carries out a plan. An object that is rejected is reported, and the others go on.

mod create;
mod finish;

use std::collections::HashMap;

use kube::api::{DynamicObject, PatchParams, PostParams};
use kube::{Api, Client};

use super::kind::Kind;
use super::observe::Observer;
use super::order::Step;
use super::ownership::{FIELD_MANAGER, UidMap};
use super::plan::RestorePlan;
use super::report::{NamespaceRestoreProgress, NamespaceRestoreReport, OnProgress};
use super::sanitize::is_blank_default_account;
use super::selection::Omission;
use super::source::Source;
use crate::{DeletedVolume, Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Write,
    /// A dry run in which the API server checks each new object.
    ServerDryRun,
    /// A dry run without a namespace, in which the API server can only check the Namespace.
    Predict,
}

/// How far an object has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Created,
    /// An earlier attempt has created it.
    Resumed,
    Existing,
    Failed,
}

pub(super) struct Executor<'a> {
    client: &'a Client,
    source: &'a Source,
    target: &'a str,
    plan: &'a RestorePlan,
    trash: &'a [DeletedVolume],
    mode: Mode,
    states: HashMap<usize, State>,
    uids: UidMap,
    report: NamespaceRestoreReport,
}

impl<'a> Executor<'a> {
    pub(super) fn new(
        observer: &Observer<'a>,
        plan: &'a RestorePlan,
        trash: &'a [DeletedVolume],
        mode: Mode,
    ) -> Self {
        let Observer { client, source, target } = *observer;
        let report = NamespaceRestoreReport {
            namespace: target.to_owned(),
            dry_run: mode != Mode::Write,
            ..NamespaceRestoreReport::default()
        };
        Self {
            client,
            source,
            target,
            plan,
            trash,
            mode,
            states: HashMap::new(),
            uids: plan.uids.clone(),
            report,
        }
    }

    pub(super) async fn run(mut self, on_progress: OnProgress<'_>) -> Result<NamespaceRestoreReport> {
        for &step in &self.plan.steps {
            let (index, result) = match step {
                Step::Create(index) => {
                    let total = self.plan.objects.len();
                    on_progress(NamespaceRestoreProgress::Restoring { done: self.states.len(), total });
                    (index, self.create(index).await)
                }
                Step::Activate(index) if self.needs_completion(index) => (index, self.activate(index).await),
                Step::Finish(index) if self.needs_completion(index) => (index, self.finish(index).await),
                Step::Activate(_) | Step::Finish(_) => continue,
            };

            match result {
                Ok(()) => {}
                Err(error) if self.source.objects[index].kind == Kind::Namespace => return Err(error),
                Err(Error::Api(kube::Error::Api(status))) => self.fail(index, &status.message),
                Err(error @ (Error::Kubelet { .. } | Error::Conflict(_))) => {
                    self.fail(index, &error.to_string())
                }
                Err(error) => return Err(error),
            }
        }

        self.complete_report();
        Ok(self.report)
    }

    fn needs_completion(&self, index: usize) -> bool {
        self.mode == Mode::Write && matches!(self.states.get(&index), Some(State::Created | State::Resumed))
    }

    fn fail(&mut self, index: usize, cause: &str) {
        self.states.insert(index, State::Failed);
        self.report.failures.push(format!("{}: {cause}", self.title(index)));
    }

    fn note(&mut self, index: usize, text: &str) {
        self.report.notes.push(format!("{} {text}", self.title(index)));
    }

    fn complete_report(&mut self) {
        let plan = self.plan;
        for &step in &plan.steps {
            let Step::Create(index) = step else { continue };
            let saved = &self.source.objects[index];

            match self.states.get(&index) {
                Some(State::Failed) | None => {}
                // The cluster may have been faster to create it, which is not worth a line.
                Some(_) if is_blank_default_account(saved.kind, &saved.object) => {
                    self.report.regenerated += 1
                }
                Some(State::Existing) => self.report.existing.push(self.title(index)),
                Some(State::Created | State::Resumed) => {
                    self.report.restored.push(self.title(index));
                    for text in &plan.objects[&index].notes {
                        self.note(index, text);
                    }
                    for cause in &plan.objects[&index].owner_failures {
                        self.report.failures.push(format!("{}: {cause}", self.title(index)));
                    }
                }
            }
        }

        for (&index, omission) in &plan.omitted {
            match omission {
                Omission::Regenerated => self.report.regenerated += 1,
                Omission::Terminating => self.note(index, "is left out, since it was already being deleted"),
                Omission::Finished => {
                    self.note(index, "is left out, so that a finished pod does not run again")
                }
            }
        }

        self.report.notes.extend_from_slice(&plan.notes);
        if self.mode == Mode::Predict {
            self.report
                .notes
                .push("admission was not checked, since it needs the namespace to exist".to_owned());
        }
    }

    fn title(&self, index: usize) -> String {
        let saved = &self.source.objects[index];
        if saved.kind == Kind::Namespace { format!("Namespace {}", self.target) } else { saved.title() }
    }

    fn name(&self, index: usize) -> &'a str {
        self.plan.objects[&index].manifest.metadata.name.as_deref().unwrap_or_default()
    }

    fn api(&self, index: usize) -> Api<DynamicObject> {
        let saved = &self.source.objects[index];
        if saved.kind == Kind::Namespace {
            return Api::all_with(self.client.clone(), &saved.resource);
        }
        Api::namespaced_with(self.client.clone(), self.target, &saved.resource)
    }

    fn post_params(&self) -> PostParams {
        PostParams { dry_run: self.mode != Mode::Write, field_manager: Some(FIELD_MANAGER.to_owned()) }
    }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}
