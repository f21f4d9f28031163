//! The driver of one pod.

mod look;
mod news;
mod outcome;
mod resizing;
mod rest;
mod stage;
mod telling;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::Instant,
};

use super::{
    Context, News,
    lifecycle::Probes,
    ops::{Outcome, Subject, key, perform},
};
use crate::{
    config::Files,
    events::Level,
    metrics::Metric,
    objects::Changes,
    pod::{
        backoff::Backoff,
        observed::{Busy, Ending, Memory, Observed, Volumes},
        phase::{is_final, phase},
        plan::{Action, Input, Wish, own_grace, plan, wish},
        spec::{PodContainer, containers, pod_ref},
        status,
    },
    seam::{ContainerId, ContainerState, ContainerStatus},
    volumes::{Mounted, references},
};

use rest::Next;
pub(crate) use stage::{Stage, Stages};

/// Between two attempts of something that failed.
const RETRY: SignedDuration = SignedDuration::from_secs(2);
/// How long a pod without news goes between two looks.
const AUDIT: Duration = Duration::from_secs(60);
/// How long a pod in `ImagePullBackOff` goes between two looks: somebody may load its image.
const IMAGE_AUDIT: Duration = Duration::from_secs(10);

/// Drives one pod from its first sight to its end.
pub(crate) struct Worker {
    context: Arc<Context>,
    /// The pod as the API server has it, with the status that this worker last computed. While that is the server's too, it is `known` and no copy.
    pod: Arc<Pod>,
    containers: Arc<Vec<PodContainer>>,
    vanished: Option<Timestamp>,
    ended_at: Option<Timestamp>,
    observed: Observed,
    memory: Memory,
    mounted: Arc<Mounted>,
    /// Whether something that volumes show has changed since they were last mounted.
    outdated: bool,
    /// The pod with the status that the API server has.
    known: Arc<Pod>,
    reporting: bool,
    /// The pod's resource version when the last report was sent.
    reported_over: Option<String>,
    /// Whether it had [newer fields](status::has_newer_fields).
    reported_newer: bool,
    report_after: Option<Timestamp>,
    ops: JoinSet<(Option<Busy>, Outcome)>,
    starts: BTreeMap<String, tokio::task::AbortHandle>,
    probes: Probes,
    changes: Vec<(Arc<Changes>, watch::Receiver<u64>)>,
    last_words: BTreeMap<ContainerId, String>,
    told_backoff: BTreeMap<String, Timestamp>,
    /// What failed, and not to be begun again before when.
    held: BTreeMap<Busy, Timestamp>,
    /// The images that could not be pulled and that the node lacks, by container.
    absent_images: BTreeMap<String, String>,
    done: bool,
    /// When the pod came or was deleted, until the API server is told what has become of that.
    untold_since: Option<Timestamp>,
    /// How far its end is, as others have been told.
    stage: Option<Stage>,
    /// Nobody has asked whether this is a node that the pod wants.
    unplaced: bool,
    /// Whether a container had not got yet what it may use.
    resizing: bool,
    /// By how much the clock had been set when the times of retries were made.
    clock_step: SignedDuration,
}

/// What is known of a pod when its worker begins.
#[derive(Debug, Clone)]
pub(crate) enum Admission {
    /// The node took it before.
    Admitted,
    /// It is new, and there is room for it.
    Fits,
    /// The node does not take it: upstream's reason and message.
    Refused(&'static str, String),
}

impl Worker {
    pub(crate) fn new(context: Arc<Context>, pod: Arc<Pod>, admission: Admission) -> Self {
        let now = context.clock.now();
        let mut worker = Self {
            containers: Arc::new(containers(&pod)),
            known: Arc::clone(&pod),
            pod,
            vanished: None,
            ended_at: None,
            observed: Observed::default(),
            memory: Memory { since: Some(now), ..Memory::default() },
            mounted: Arc::default(),
            outdated: false,
            reporting: false,
            reported_over: None,
            reported_newer: false,
            report_after: None,
            ops: JoinSet::new(),
            starts: BTreeMap::new(),
            probes: Probes::default(),
            changes: Vec::new(),
            last_words: BTreeMap::new(),
            told_backoff: BTreeMap::new(),
            held: BTreeMap::new(),
            absent_images: BTreeMap::new(),
            done: false,
            untold_since: matches!(admission, Admission::Fits).then_some(now),
            stage: None,
            unplaced: false,
            resizing: false,
            clock_step: context.clock.step(),
            context,
        };
        worker.remember_restarts();
        worker.memory.whole = crate::pod::resize::adopted_whole(&worker.pod);
        match admission {
            Admission::Admitted => {}
            Admission::Fits => worker.unplaced = true,
            Admission::Refused(reason, message) => worker.reject(reason, message),
        }
        worker
    }

    /// Ends the worker; the pod as it last heard of it.
    pub(crate) fn into_known(self) -> Arc<Pod> {
        self.known
    }

    /// Ends a new pod that does not want to be here, or whose devices others have.
    async fn check_place(&mut self) {
        if !self.unplaced {
            return;
        }
        let refusal = match self.context.misplaced(&self.pod).await {
            Some(refusal) => Some(refusal),
            None => {
                let admitted = self.context.devices.admit(&self.pod).await;
                admitted.err().map(|error| ("UnexpectedAdmissionError", error.to_string()))
            }
        };
        self.unplaced = false;
        if let Some((reason, message)) = refusal {
            self.reject(reason, message);
        }
    }

    /// Restart counts of containers that the runtime may have forgotten.
    fn remember_restarts(&mut self) {
        let lists =
            self.known.status.iter().flat_map(|s| [&s.init_container_statuses, &s.container_statuses]);
        for status in lists.flatten().flatten().filter(|s| s.container_id.is_some()) {
            let count = u32::try_from(status.restart_count).unwrap_or_default();
            self.memory.restarts.insert(status.name.clone(), count);
        }
    }

    /// Ends a pod that the node does not take.
    fn reject(&mut self, reason: &'static str, message: String) {
        self.end(Ending { reason, message, grace: None, disrupts: false });
        if let Some(Ending { message, .. }) = &mut self.memory.ended {
            message.insert_str(0, "Pod was rejected: ");
        }
    }

    /// Ends the pod for good. One that ends already does so for the first reason, and in the shorter time.
    fn end(&mut self, ending: Ending) {
        let now = self.context.clock.now();
        let (Some(known), Some(since)) = (&mut self.memory.ended, self.ended_at) else {
            let Ending { reason, message, .. } = &ending;
            self.context.events.pod(&self.pod, None, Level::Warning, reason, message.clone());
            self.memory.ended = Some(ending);
            self.ended_at = Some(now);
            return;
        };
        if let Some(grace) = ending.grace {
            let before = known.grace.unwrap_or_else(|| own_grace(&self.pod));
            known.grace = Some(before.min(now.duration_since(since).as_secs().saturating_add(grace)));
        }
    }

    /// Runs until nothing of the pod is left. If it is given up before, containers stay as they are.
    pub(crate) async fn run(&mut self, mut latest: watch::Receiver<News>, poke: &Notify) {
        Box::pin(self.check_place()).await;
        // The first news may already be that the pod is gone.
        self.hear_latest(&mut latest);
        let (mut next, mut wake) = (Next::LookAndStep, Instant::now());
        let is_new = self.pod.status.as_ref().is_none_or(|status| status.start_time.is_none());
        let mut first_seen = is_new.then_some(wake);
        loop {
            let began = Instant::now();
            let has_changed = next != Next::Step && Box::pin(self.look_patiently()).await;
            if has_changed || next != Next::Look {
                wake = self.step();
                self.count_sync(began, &mut first_seen);
            }
            if self.done {
                return;
            }
            let Some(cause) = self.rest(&mut latest, poke, wake).await else { return };
            next = self.take(cause);
        }
    }

    /// Counts a sync that began then, and the pod's start if it is complete now.
    fn count_sync(&self, began: Instant, first_seen: &mut Option<Instant>) {
        let metrics = &self.context.metrics;
        metrics.observe(
            Metric::PodWorker,
            if first_seen.is_some() { "create" } else { "sync" },
            began.elapsed(),
        );
        let has_started = |name: &str| self.observed.latest(name).is_some_and(|c| c.started_at.is_some());
        let containers = || self.pod.spec.iter().flat_map(|spec| &spec.containers);
        if let Some(seen) = first_seen.take_if(|_| containers().all(|container| has_started(&container.name)))
        {
            metrics.observe(Metric::PodStart, "", seen.elapsed());
        }
    }

    fn subject(&self) -> Subject {
        let running = self.observed.containers().iter().filter(|c| c.state == ContainerState::Running);
        let input = self.input(self.context.clock.now());
        Subject {
            round: input.round(),
            is_evicted: input.is_evicted(),
            context: Arc::clone(&self.context),
            pod: Arc::clone(&self.pod),
            containers: Arc::clone(&self.containers),
            sandbox: self.observed.ready_sandbox().cloned(),
            mounted: Arc::clone(&self.mounted),
            running: Arc::new(running.map(|c| (c.name.clone(), c.id.clone())).collect()),
            as_running: crate::pod::resize::as_running(&input).map(Arc::new),
        }
    }

    /// Plans, begins what the plan says, reports; until when to sleep.
    fn step(&mut self) -> Instant {
        let now = self.context.clock.now();
        self.follow_clock();
        self.check_deadline(now);
        let subject = self.subject();
        self.probes.follow(&subject, &self.observed, &mut self.memory);
        let wish = wish(&self.input(now), self.vanished, self.ended_at);
        self.memory.is_over |= wish != Wish::Run || is_final(phase(&self.input(now)));
        let input = self.input(now);
        let planned = plan(&input, wish);
        let stopped = wish != Wish::Run && self.is_stopped();
        let silence = self.silence(wish, &planned.actions, now);
        let wanted = silence.is_none().then(|| status::compute(&input, wish, stopped, &self.context.facts));
        let told = wanted.is_some_and(|wanted| self.report(&subject, wanted, now));
        if !stopped {
            self.remount(&subject, now);
        }
        if wish != Wish::Run {
            self.starts.values().for_each(tokio::task::AbortHandle::abort);
        }
        self.held.retain(|_, until| *until > now);
        for action in planned.actions {
            if key(&action).is_some_and(|busy| self.held.contains_key(&busy)) {
                continue;
            }
            // The final status must be seen before the pod is gone.
            if action != Action::DeletePod || told {
                self.begin(&subject, action, now);
            }
        }
        self.tell_stage(wish, told, now);
        self.say_backoff(now);
        self.follow_resize(now);
        let clock = self.context.clock;
        let retry = self.memory.mount_retry;
        let wakes =
            [planned.wake, self.report_after, self.mounted.renew, self.active_deadline(), retry, silence];
        let held = self.held.values().copied();
        let next = wakes.into_iter().flatten().chain(held).filter(|at| *at > now).min();
        let audit = Instant::now() + if self.absent_images.is_empty() { AUDIT } else { IMAGE_AUDIT };
        next.map_or(audit, |at| clock.instant(at).min(audit))
    }

    fn input(&self, now: Timestamp) -> Input<'_> {
        Input {
            pod: &self.pod,
            containers: &self.containers,
            observed: &self.observed,
            memory: &self.memory,
            now,
        }
    }

    fn is_stopped(&self) -> bool {
        let alive = self.observed.containers().iter().any(crate::pod::observed::is_alive);
        !alive && !self.memory.any_container_op()
    }

    fn active_deadline(&self) -> Option<Timestamp> {
        let limit = self.pod.spec.as_ref()?.active_deadline_seconds?;
        let start = self.pod.status.as_ref()?.start_time.as_ref()?.0;
        start.checked_add(SignedDuration::from_secs(limit)).ok()
    }

    fn check_deadline(&mut self, now: Timestamp) {
        if self.active_deadline().is_some_and(|at| now >= at) && !is_final(phase(&self.input(now))) {
            let message = "Pod was active on the node longer than the specified deadline".to_owned();
            self.end(Ending { reason: "DeadlineExceeded", message, grace: None, disrupts: false });
        }
    }

    /// Mounts again what is outdated, which brings the content of volumes up to date.
    fn remount(&mut self, subject: &Subject, now: Timestamp) {
        let is_due = self.outdated || self.mounted.renew.is_some_and(|at| now >= at);
        if is_due
            && self.memory.volumes == Volumes::Mounted
            && !self.memory.busy.contains(&Busy::Volumes)
            && self.memory.mount_retry.is_none_or(|at| now >= at)
            && self.vanished.is_none()
        {
            self.begin(subject, Action::Mount, now);
        }
    }

    /// A sandbox is made in the place of one that has died. The first time that happens at once, and the times after that as restarts of containers
    /// do: after 10 s, doubling to 5 min. Upstream's kubelet has no such pause; it looks at sandboxes once a second, which is its only brake.
    /// Here events wake the worker, so a sandbox that dies at once would be made again as fast as the machine can, each time with a network
    /// and a cgroup.
    fn remake_sandbox(&mut self, now: Timestamp) {
        let next = Backoff::next(self.memory.sandboxes.as_ref(), now);
        self.memory.sandbox_retry = now.checked_add(next.delay).ok();
        self.memory.sandboxes = Some(next);
    }

    fn begin(&mut self, subject: &Subject, action: Action, now: Timestamp) {
        let Some(busy) = key(&action) else {
            self.done = true;
            return;
        };
        self.memory.busy.insert(busy.clone());
        // What changes from now on is for the next time.
        self.outdated &= action != Action::Mount;
        match &action {
            Action::Start { name, .. } => {
                let next = Backoff::next(self.memory.crashes.get(name), now);
                let has_ended = |c: &ContainerStatus| {
                    c.state == ContainerState::Exited && !self.memory.replaced.contains(&c.id)
                };
                if self.observed.latest(name).is_some_and(has_ended) {
                    self.memory.crashes.insert(name.clone(), next);
                }
                self.memory.problems.remove(name);
            }
            Action::PreStop { id, grace, .. } => {
                let grace = SignedDuration::try_from(*grace).unwrap_or_default();
                self.memory.hooked.insert(id.clone(), now + grace);
            }
            Action::Stop { id, grace, replaced, .. } => {
                let grace = SignedDuration::try_from(*grace).unwrap_or_default();
                self.memory.stopping.insert(id.clone(), now + grace);
                if *replaced {
                    self.memory.replaced.insert(id.clone());
                }
            }
            Action::RunSandbox { attempt } if *attempt > 0 => self.remake_sandbox(now),
            Action::Mount if self.changes.is_empty() && self.context.config.files == Files::Write => {
                let namespace = pod_ref(&self.pod).namespace;
                let watched =
                    references(&self.pod).into_iter().map(|r| self.context.objects.changes(&namespace, &r));
                self.changes = watched.map(|c| (Arc::clone(&c), c.version.clone())).collect();
            }
            _ => {}
        }
        let name = match &action {
            Action::Start { name, .. } => Some(name.clone()),
            _ => None,
        };
        let subject = subject.clone();
        let handle = self.ops.spawn(async move { (Some(busy), perform(subject, action).await) });
        if let Some(name) = name {
            self.starts.insert(name, handle);
        }
    }
}
