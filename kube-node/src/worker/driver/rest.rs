//! Between two steps: what a worker waits for, and how little it holds meanwhile.

use std::sync::{Arc, LazyLock};

use futures::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinError,
    time::Instant,
};

use super::Worker;
use crate::{
    objects::Changes,
    pod::{kept::Kept, observed::Busy, spec::containers},
    probe::Verdict,
    worker::{Latest, News, lifecycle::apply, ops::Outcome},
};

/// What all workers hold in the place of a pod that is packed.
static NO_POD: LazyLock<Arc<Pod>> = LazyLock::new(Arc::default);

/// Why a worker goes on.
pub(super) enum Cause {
    News(News),
    /// The runtime may have something new.
    Poke,
    Time,
    Done(Result<(Option<Busy>, Outcome), JoinError>),
    Verdict(Verdict),
    /// An object that a volume shows has changed.
    Object,
}

/// What a worker does then.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Step,
    /// It looks at the runtime, and takes a step if it finds something new: mostly it hears of what it has done itself.
    Look,
    LookAndStep,
}

impl Worker {
    /// Waits for a cause to go on; `None`: nobody tells of the pod any more. A worker that is given up meanwhile may be without its pod.
    pub(super) async fn rest(
        &mut self,
        latest: &mut watch::Receiver<News>,
        poke: &Notify,
        until: Instant,
    ) -> Option<Cause> {
        let packed = self.pack(latest);
        let cause = self.wait(latest, poke, until).await?;
        packed.inspect(|pod| self.unpack(pod));
        if let Cause::Done(Ok((_, Outcome::Reported(Ok(answer))))) = &cause {
            Box::pin(self.await_echo(latest, answer)).await;
        }
        Some(cause)
    }

    /// Lets go of the decoded pod if nothing is under way and the API server knows all.
    fn pack(&mut self, latest: &watch::Receiver<News>) -> Option<Kept> {
        let Latest::Pod(kept) = latest.borrow().latest.clone() else { return None };
        if !self.ops.is_empty()
            || !Arc::ptr_eq(&self.pod, &self.known)
            || !kept.pack(&self.known, &self.context.model)
        {
            return None;
        }
        (self.pod, self.known, self.containers) = (NO_POD.clone(), NO_POD.clone(), Arc::default());
        // A map that was emptied keeps its room, and a copy has none.
        (self.memory, self.starts) = (self.memory.clone(), self.starts.clone());
        Some(kept)
    }

    fn unpack(&mut self, kept: &Kept) {
        self.known = kept.get();
        (self.pod, self.containers) = (Arc::clone(&self.known), Arc::new(containers(&self.known)));
    }

    async fn wait(
        &mut self,
        latest: &mut watch::Receiver<News>,
        poke: &Notify,
        until: Instant,
    ) -> Option<Cause> {
        Some(tokio::select! {
            changed = latest.changed() => Cause::News(changed.map(|()| latest.borrow_and_update().clone()).ok()?),
            Some(joined) = self.ops.join_next() => Cause::Done(joined),
            Some(verdict) = self.probes.verdict() => Cause::Verdict(verdict),
            () = changed_object(&mut self.changes) => Cause::Object,
            () = poke.notified() => Cause::Poke,
            () = tokio::time::sleep_until(until) => Cause::Time,
        })
    }

    /// Takes what has happened.
    pub(super) fn take(&mut self, cause: Cause) -> Next {
        let next = match &cause {
            Cause::News(_) | Cause::Verdict(_) => Next::Step,
            Cause::Done(Ok((_, Outcome::Reported(Ok(_)) | Outcome::Mounted(Ok(_))))) => Next::Step,
            Cause::Poke => Next::Look,
            Cause::Done(_) | Cause::Time | Cause::Object => Next::LookAndStep,
        };
        match cause {
            Cause::News(news) => self.hear(news),
            Cause::Poke | Cause::Time => {}
            Cause::Done(Ok((busy, outcome))) => self.finish(busy, outcome),
            // What it has left nobody knows: another worker looks at everything anew.
            Cause::Done(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Cause::Done(Err(_)) => self.forget_aborted(),
            Cause::Verdict(verdict) => apply(&verdict, &self.containers, &self.observed, &mut self.memory),
            Cause::Object => (self.memory.mount_retry, self.outdated) = (None, true),
        }
        next
    }
}

/// Resolves when one of the objects behind the pod's volumes changes.
async fn changed_object(changes: &mut [(Arc<Changes>, watch::Receiver<u64>)]) {
    let waiting = changes.iter_mut().map(|(_, version)| async {
        if version.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    });
    if waiting.len() == 0 || waiting.collect::<FuturesUnordered<_>>().next().await.is_none() {
        std::future::pending::<()>().await;
    }
}
