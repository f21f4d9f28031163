//! Dispatches pods to pod workers.

mod audit;
mod resizing;
mod unreadable;
mod waiting;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};

use super::{
    PodTable,
    allocations::Allocations,
    manifest::Statics,
    mirrors::{Mirrors, name_of},
};
use crate::{
    ledger::Uids,
    pod::{
        kept::Kept,
        mirror::{is_mirror, is_static, static_uid, with_status_of, without_source},
        observed::Ending,
        phase::is_over,
    },
    seam::{RuntimeEvent, RuntimeEventKind},
    worker::{Admission, Context, Latest, News, Stage, serve},
};

struct Handle {
    news: watch::Sender<News>,
    poke: Arc<Notify>,
    /// Of a static pod, namespace and name.
    static_name: Option<(String, String)>,
}

impl Handle {
    /// Tells the worker what there is of its pod. One that has ended does not listen.
    fn tell(&self, latest: Latest) {
        self.news.send_modify(|news| news.latest = latest);
    }
}

/// Keeps one worker per pod.
pub(super) struct Dispatcher {
    context: Arc<Context>,
    table: PodTable,
    workers: HashMap<String, Handle>,
    tasks: JoinSet<String>,
    /// Pods of a listing that is not complete yet.
    listing: Option<BTreeSet<String>>,
    /// Pods that exist and have no worker because nobody can read them.
    unreadable: BTreeSet<String>,
    /// Pods that the API server does not have any more and of which something runs.
    gone: BTreeMap<String, Kept>,
    /// Pods without a worker until there is room.
    waiting: BTreeSet<String>,
    statics: Statics,
    mirrors: Mirrors,
    allocations: Allocations,
    /// Until the first audit, [`Survey::unclaimed`](crate::ledger::Survey::unclaimed).
    unclaimed: Option<Uids>,
    /// Static pods that mirrors have shown to be this node's, until the first audit.
    mirrored: Uids,
}

fn uid_of(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}

impl Dispatcher {
    pub(super) fn new(context: Arc<Context>, table: PodTable, mirrors: Mirrors, unclaimed: Uids) -> Self {
        let (workers, tasks, statics) = (HashMap::new(), JoinSet::new(), Statics::new());
        let (unreadable, allocations) = (BTreeSet::new(), Allocations::default());
        Self {
            context,
            table,
            workers,
            tasks,
            listing: None,
            unreadable,
            gone: BTreeMap::new(),
            waiting: BTreeSet::new(),
            statics,
            mirrors,
            allocations,
            unclaimed: Some(unclaimed),
            mirrored: Uids::new(),
        }
    }

    /// These are the static pods from now on.
    pub(super) fn statics(&mut self, pods: Statics) {
        self.mirrors.want(pods.clone());
        self.statics = pods;
        let wanted: BTreeSet<String> = self.statics.values().map(|pod| uid_of(pod)).collect();
        let gone = self.workers.iter().filter(|(uid, h)| h.static_name.is_some() && !wanted.contains(*uid));
        let gone: Vec<String> = gone.map(|(uid, _)| uid.clone()).collect();
        gone.iter().for_each(|uid| self.vanish(uid));
        self.start_statics();
    }

    /// Starts the static pods that do not run. One whose manifest has changed waits for its predecessor to end: the two may want the same port.
    fn start_statics(&mut self) {
        let busy: BTreeSet<_> = self.workers.values().filter_map(|h| h.static_name.clone()).collect();
        let waiting = self.statics.iter().filter(|(name, _)| !busy.contains(*name));
        for pod in waiting.map(|(_, pod)| Arc::clone(pod)).collect::<Vec<_>>() {
            let uid = uid_of(&pod);
            let pod = Arc::new(with_status_of(&pod, self.mirrors.of(&pod).as_deref()));
            self.table.insert(&uid, Arc::clone(&pod));
            self.spawn(&uid, &pod, Latest::Pod(self.granted(&pod)));
        }
    }

    /// The mirror of a static pod has changed, or has gone.
    fn mirrored(&self, mirror: &Pod) {
        let Some(pod) = self.statics.get(&name_of(mirror)) else { return };
        let pod = Arc::new(with_status_of(pod, self.mirrors.of(pod).as_deref()));
        if let Some(handle) = self.workers.get(&uid_of(&pod)) {
            handle.tell(Latest::Pod(Kept::new(pod)));
        }
    }

    /// A listing begins: pods that it does not name are gone.
    pub(super) fn begin_list(&mut self) {
        self.listing = Some(BTreeSet::new());
        self.unreadable.clear();
    }

    pub(super) fn end_list(&mut self) {
        let Some(listed) = self.listing.take() else { return };
        let gone = self.workers.iter().filter(|(uid, h)| h.static_name.is_none() && !listed.contains(*uid));
        let waiting = self.waiting.iter().filter(|uid| !listed.contains(*uid));
        let gone: Vec<String> = gone.map(|(uid, _)| uid).chain(waiting).cloned().collect();
        gone.iter().for_each(|uid| self.vanish(uid));
        for mirror in self.mirrors.all().iter().filter(|pod| !listed.contains(&uid_of(pod))) {
            self.delete(mirror);
        }
        self.resize_waiting();
    }

    /// A pod is there or has changed.
    pub(super) fn apply(&mut self, pod: Pod) {
        let uid = uid_of(&pod);
        if let Some(listing) = &mut self.listing {
            listing.insert(uid.clone());
        }
        if is_mirror(&pod) {
            self.mirrored.extend(static_uid(&pod).filter(|_| self.unclaimed.is_some()).map(str::to_owned));
            self.mirrors.show(pod.clone());
            return self.mirrored(&pod);
        }
        let pod = Arc::new(without_source(pod));
        self.table.insert(&uid, Arc::clone(&pod));
        self.resize(&pod);
        self.serve(&pod);
    }

    pub(super) fn delete(&mut self, pod: &Pod) {
        if is_mirror(pod) {
            self.mirrors.hide(pod);
            return self.mirrored(pod);
        }
        self.vanish(&uid_of(pod));
    }

    fn vanish(&mut self, uid: &str) {
        self.unreadable.remove(uid);
        let pod = self.table.remove(uid);
        self.allocations.leave(uid);
        if let Some(handle) = self.workers.get(uid) {
            handle.tell(Latest::Gone(self.context.clock.now()));
        }
        self.bury(uid, pod);
        self.resize_waiting();
    }

    /// The node ends a pod for good.
    pub(super) fn end(&self, uid: &str, ending: Ending) {
        if let Some(handle) = self.workers.get(uid) {
            handle.news.send_modify(|news| news.ending = Some(ending));
        }
    }

    /// Whether the node takes a pod. What no pod may have is checked of every pod; whether there is room, only of one that has not run here before.
    fn admit(&self, pod: &Pod) -> Admission {
        if pod.spec.is_none() || pod.metadata.deletion_timestamp.is_some() || is_over(pod) {
            return Admission::Admitted;
        }
        if let Some((reason, message)) = self.context.forbidden(pod) {
            return Admission::Refused(reason, message);
        }
        let is_known = pod.status.as_ref().is_some_and(|s| s.start_time.is_some());
        if *self.context.closing.borrow() && !is_known {
            let message = "Pod was rejected as the node is shutting down.";
            return Admission::Refused("NodeShutdown", message.to_owned());
        }
        if is_static(pod) || is_known {
            return Admission::Admitted;
        }
        match self.context.refusal(pod, &self.others(pod)) {
            None => Admission::Fits,
            Some((reason, message)) => Admission::Refused(reason, message),
        }
    }

    fn spawn(&mut self, uid: &str, pod: &Arc<Pod>, first: Latest) {
        let admission = self.admit(pod);
        let refusal = self.refusal(pod);
        let (news, mut receiver) = watch::channel(News { refusal, ..News::from(first) });
        if matches!(&receiver.borrow().latest, Latest::Gone(_)) {
            receiver.mark_changed();
        }
        let poke = Arc::new(Notify::new());
        self.context.stages.set(uid, Stage::Runs);
        let (uid, ended) = (uid.to_owned(), uid.to_owned());
        let (context, pod_now) = (Arc::clone(&self.context), Arc::clone(pod));
        let run = serve(context, pod_now, admission, receiver, Arc::clone(&poke));
        self.tasks.spawn(futures::FutureExt::map(run, |()| ended));
        let static_name = is_static(pod).then(|| name_of(pod));
        self.workers.insert(uid, Handle { news, poke, static_name });
    }

    /// Something happened in the runtime.
    pub(super) fn runtime_event(&self, event: &RuntimeEvent) {
        if event.kind == RuntimeEventKind::Lagged {
            self.poke_all();
        } else if let Some(handle) = self.workers.get(&event.pod_uid) {
            handle.poke.notify_one();
        }
    }

    /// Has every worker look at its pod.
    pub(super) fn poke_all(&self) {
        self.workers.values().for_each(|h| h.poke.notify_one());
    }

    /// Follows the devices of device plugins, whose health is in the status of pods.
    pub(super) fn devices(&self) -> watch::Receiver<()> {
        self.context.devices.changes()
    }

    /// Resolves when a worker has ended; never when there is none.
    pub(super) async fn reap(&mut self) {
        match self.tasks.join_next().await {
            Some(Ok(uid)) => {
                self.workers.remove(&uid);
                self.context.stages.remove(&uid);
                self.gone.remove(&uid);
                self.context.devices.take_back(&uid);
                self.context.claims.retain(|known| known != uid);
                self.start_statics();
                self.serve_waiting();
            }
            Some(Err(error)) => tracing::error!(%error, "a pod worker failed"),
            None => std::future::pending().await,
        }
    }

    /// Ends all workers. They leave their containers to the next kubelet, with all that they have.
    pub(super) async fn finish(mut self) {
        self.tasks.shutdown().await;
    }
}
