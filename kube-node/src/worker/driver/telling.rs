//! What the API server is told, and when.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodStatus;
use kube_ctrl_informer::Head;
use tokio::sync::watch;

use super::{RETRY, Worker, news::version};
use crate::{
    Error, Result,
    pod::{
        mirror::is_static,
        phase::says_over,
        plan::{Action, Wish},
        read::read,
        spec::pod_ref,
        status::has_newer_fields,
    },
    seam::ContainerState,
    worker::{
        News,
        ops::{Subject, send_status},
        report::difference,
    },
};

/// How long nobody is told that a pod is being started or stopped. If that is done by then, the whole cluster hears of one change instead of two.
const QUICK: SignedDuration = SignedDuration::from_millis(500);
/// How long the watch has to bring what a report has changed. The answer to that is only decoded if it does not.
const ECHO: Duration = Duration::from_millis(250);

impl Worker {
    /// Until when no status is worth telling, because the pod's start or its end goes on without a hitch.
    pub(super) fn silence(&self, wish: Wish, planned: &[Action], now: Timestamp) -> Option<Timestamp> {
        let until = self.untold_since?.checked_add(QUICK).ok().filter(|until| now < *until)?;
        // The status has to record how the containers of an evicted pod ended before they are removed.
        if self.input(now).is_evicted() {
            return None;
        }
        let is_busy =
            planned.iter().any(|action| *action != Action::DeletePod) || !self.memory.busy.is_empty();
        let has_ended = self.observed.containers().iter().any(|c| c.state == ContainerState::Exited);
        (is_busy && (wish != Wish::Run || !has_ended)).then_some(until)
    }

    /// Takes a status as the pod's, and sends it when it differs; true when the API server has it.
    pub(super) fn report(&mut self, subject: &Subject, wanted: PodStatus, now: Timestamp) -> bool {
        self.untold_since = None;
        self.set_status(wanted);
        // A static pod without a mirror has nowhere to be told of; its name may be another pod's.
        let unseen = is_static(&self.pod) && self.pod.metadata.resource_version.is_none();
        if self.reporting || unseen || self.vanished.is_some() || Arc::ptr_eq(&self.pod, &self.known) {
            return !self.reporting;
        }
        let none = PodStatus::default();
        let [known, wanted] = [&self.known, &self.pod].map(|pod| pod.status.as_ref().unwrap_or(&none));
        let Some(change) = difference(known, wanted) else { return true };
        if self.report_after.is_some_and(|at| at > now) {
            return false;
        }
        let is_over = says_over(wanted);
        (self.reporting, self.reported_newer) = (true, has_newer_fields(wanted));
        self.reported_over.clone_from(&self.pod.metadata.resource_version);
        let subject = subject.clone();
        self.ops.spawn(async move { (None, send_status(subject, change, is_over).await) });
        false
    }

    /// Waits a moment for the watch to tell what the answer to a report tells.
    pub(super) async fn await_echo(&mut self, latest: &mut watch::Receiver<News>, answer: &str) {
        if !self.has_heard(answer) && matches!(tokio::time::timeout(ECHO, latest.changed()).await, Ok(Ok(())))
        {
            self.hear_latest(latest);
        }
    }

    /// Whether the watch has told of this version of the pod, or of a later one.
    fn has_heard(&self, pod: &str) -> bool {
        Head::of(pod).version.parse().is_ok_and(|number: u64| Some(number) <= version(&self.pod))
    }

    pub(super) fn reported(&mut self, answer: Result<String>, now: Timestamp) {
        self.reporting = false;
        let has_helped = answer.and_then(|answer| self.take_answer(&answer)).unwrap_or_else(|error| {
            // Of one that is gone the watch will tell.
            if !error.is_not_found() {
                tracing::warn!(pod = %pod_ref(&self.pod), %error, "failed to update the pod status");
            }
            false
        });
        // A patch that changes nothing would be sent again at once, for ever.
        self.report_after = (!has_helped).then(|| now + RETRY);
    }

    /// Says whether the pod is another one than before the report was sent.
    fn take_answer(&mut self, answer: &str) -> Result<bool> {
        if !self.has_heard(answer) {
            let pod = read(answer).map_err(|error| Error::Failed(format!("cannot read the pod: {error}")))?;
            self.accept_answer(pod);
        }
        self.memory.is_dropped |=
            self.reported_newer && !self.known.status.as_ref().is_some_and(has_newer_fields);
        Ok(Head::of(answer).version != self.reported_over.as_deref().unwrap_or_default())
    }
}
