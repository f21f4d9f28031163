//! What becomes of what was begun.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ResourceRequirements;

use super::{RETRY, Worker};
use crate::{
    Error, Result,
    events::Level,
    pod::{
        backoff::Backoff,
        observed::{Busy, Problem, Volumes},
        resize::Whole,
        spec::{full_name, pod_ref},
    },
    seam::{ContainerId, ContainerReason, ContainerState},
    worker::{ops::Outcome, start::StartError},
};

/// A container, and the resources that it has.
type Given = (ContainerId, ResourceRequirements);

/// Between two attempts to give containers other resources.
const RESIZE_RETRY: SignedDuration = SignedDuration::from_secs(10);
/// Between two attempts to make a sandbox.
const SANDBOX_RETRY: SignedDuration = SignedDuration::from_secs(10);

impl Worker {
    /// A start was cancelled: nothing is known about it but that it is over.
    pub(super) fn forget_aborted(&mut self) {
        let ended: Vec<String> =
            self.starts.iter().filter(|(_, h)| h.is_finished()).map(|(n, _)| n.clone()).collect();
        for name in ended {
            self.starts.remove(&name);
            self.memory.busy.remove(&Busy::Start(name));
        }
    }

    /// Ends all pauses once the clock was set: after a step backwards they would last for the length of the step.
    pub(super) fn follow_clock(&mut self) {
        if self.context.clock.has_stepped_since(self.clock_step) {
            self.clock_step = self.context.clock.step();
            (self.report_after, self.memory.sandbox_retry) = (None, None);
            let now = self.context.clock.now();
            self.memory.mount_retry = self.memory.mount_retry.map(|_| now);
            self.memory.problems.values_mut().for_each(|problem| problem.until = now);
            self.held.clear();
        }
    }

    pub(super) fn finish(&mut self, busy: Option<Busy>, outcome: Outcome) {
        if let Some(busy) = &busy {
            self.memory.busy.remove(busy);
        }
        let now = self.context.clock.now();
        match outcome {
            Outcome::Mounted(Ok(mounted)) => {
                self.mounted = Arc::new(mounted);
                self.memory.volumes = Volumes::Mounted;
                self.memory.mount_retry = None;
            }
            Outcome::Unmounted(Ok(())) => self.memory.volumes = Volumes::Unmounted,
            Outcome::Mounted(Err(error)) | Outcome::Unmounted(Err(error)) => {
                tracing::debug!(pod = %pod_ref(&self.pod), %error, "volumes");
                self.outdated = true;
                self.memory.mount_retry = Some(now + RETRY);
            }
            Outcome::Made(result) => {
                if let Err(error) = result {
                    self.no_sandbox(&error, now);
                }
            }
            Outcome::Sandbox(result) => {
                if let Err(error) = result {
                    tracing::warn!(pod = %pod_ref(&self.pod), %error, "sandbox");
                    self.held.insert(Busy::Sandbox, now + RETRY);
                }
            }
            Outcome::Started(name, result) => self.started(&name, result, now),
            Outcome::Hooked => {}
            Outcome::Resized(given, result) => self.resized(given, result, now),
            Outcome::Stopped(id, result) => {
                if let Err(error) = result {
                    tracing::warn!(pod = %pod_ref(&self.pod), %id, %error, "cannot stop a container");
                    self.memory.stopping.remove(&id);
                    self.held.insert(Busy::Stop(id), now + RETRY);
                }
            }
            Outcome::Removed(id, result) => {
                if let Err(error) = result {
                    tracing::warn!(pod = %pod_ref(&self.pod), %id, %error, "failed to remove a container");
                    self.held.insert(Busy::Remove(id), now + RETRY);
                }
            }
            Outcome::Deleted(result) => {
                // The watch will tell that the pod is gone; should it not, it is deleted again.
                let again = if result.is_ok() { RETRY * 5 } else { RETRY };
                self.held.insert(Busy::Delete, now + again);
                if let Err(error) = result {
                    tracing::warn!(pod = %pod_ref(&self.pod), %error, "cannot delete the pod");
                }
            }
            Outcome::Reported(result) => self.reported(result, now),
        }
    }

    fn started(&mut self, name: &str, result: Result<Given, StartError>, now: Timestamp) {
        self.starts.remove(name);
        self.absent_images.remove(name);
        match result {
            Err(error) => self.remember_problem(name, error, now),
            Ok((id, resources)) => {
                self.memory.images.remove(name);
                self.memory.given.insert(id, resources);
            }
        }
    }

    fn resized(&mut self, given: Vec<Given>, result: Result<Whole>, now: Timestamp) {
        self.memory.given.extend(given);
        self.memory.resize_error =
            result.map(|whole| self.memory.whole = whole).err().map(|error| error.to_string());
        if self.memory.resize_error.is_some() {
            self.held.insert(Busy::Resize, now + RESIZE_RETRY);
        }
    }

    /// A sandbox could not be made. Upstream's kubelet tries again after 10 s, and after 1 s when something is only not ready yet. It does not
    /// make the pauses longer: what is in the way (no address left, no network plugin yet) goes without anybody touching the pod, which
    /// should start soon after.
    fn no_sandbox(&mut self, error: &Error, now: Timestamp) {
        tracing::warn!(pod = %pod_ref(&self.pod), %error, "sandbox");
        let pause = if matches!(error, Error::Unavailable { .. }) { RETRY } else { SANDBOX_RETRY };
        let pause = self.context.claims.pause(&pod_ref(&self.pod).uid).unwrap_or(pause);
        self.memory.sandbox_retry = self.memory.sandbox_retry.max(Some(now + pause));
    }

    fn remember_problem(&mut self, name: &str, error: StartError, now: Timestamp) {
        let Some(image) = error.image else {
            let until = now + SignedDuration::from_secs(10);
            let problem = Problem { reason: error.reason, message: error.message, until, later: None };
            // A container that was made and has ended tells its own story.
            if error.reason != "PostStartHookError" {
                self.memory.problems.insert(name.to_owned(), problem);
            }
            return;
        };
        let next = Backoff::next(self.memory.images.get(name), now);
        self.memory.images.insert(name.to_owned(), next);
        let text = format!("Back-off pulling image {image:?}: {}: {}", error.reason, error.message);
        let later = Some((now + next.delay / 5, "ImagePullBackOff", text));
        let problem =
            Problem { reason: error.reason, message: error.message, until: now + next.delay, later };
        self.absent_images.extend(error.is_absent.then(|| (name.to_owned(), image)));
        self.memory.problems.insert(name.to_owned(), problem);
    }

    /// Tells once per wait that a container waits.
    pub(super) fn say_backoff(&mut self, now: Timestamp) {
        let mut tell = |name: &str, key: Timestamp, message: String| {
            if self.told_backoff.insert(name.to_owned(), key) != Some(key) {
                self.context.events.pod(&self.pod, Some(name), Level::Warning, "BackOff", message);
            }
        };
        for (name, problem) in &self.memory.problems {
            if problem.shown(now).0 == "ImagePullBackOff" {
                tell(
                    name,
                    problem.until,
                    problem.shown(now).1.split(": ").next().unwrap_or_default().to_owned(),
                );
            }
        }
        for (name, backoff) in &self.memory.crashes {
            let Some(ended) = self.observed.latest(name).filter(|c| c.state == ContainerState::Exited) else {
                continue;
            };
            let failed = ended.finished_at.unwrap_or(ended.created_at);
            if Backoff::until(Some(backoff), failed, now).is_some() && ended.reason != ContainerReason::None {
                let pod = full_name(&pod_ref(&self.pod));
                tell(name, failed, format!("Back-off restarting failed container {name} in pod {pod}"));
            }
        }
    }
}
