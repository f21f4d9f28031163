//! Objects of some kinds, compiled to what decisions need.
//!
//! Whoever decides about every request must not read the store, nor wait. A view follows the watch caches of its kinds and compiles
//! their objects anew when one of them changed; readers share what was compiled last. Many changes in a row are compiled once, and
//! compiling takes a small part of the time at most, however large it is: then a view is late by a few times what one round takes.

mod follow;
mod objects;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_storage::cache::{Cache, Filter};
use kube_api_storage::request::{ListOptions, Query};
use serde_json::Value;
use tokio::sync::watch;

pub(crate) use follow::{Step, follow};
pub(crate) use objects::Objects;

use crate::catalog::Reader;

/// Group and plural of a kind.
pub(crate) type KindName = (&'static str, &'static str);

/// For how many times as long as it compiled a view rests.
const REST: u32 = 4;
/// After so many times as long without a change it keeps no decoded objects: to decode them again is a small part of the time too.
const QUIET: u32 = 50;
const AT_LEAST: Duration = Duration::from_millis(100);

/// What the objects of some kinds mean at the moment. Cheap to clone.
pub(crate) struct View<T>(watch::Receiver<Shown<T>>);

struct Shown<T> {
    value: Arc<T>,
    /// Whether every kind was listed.
    is_ready: bool,
}

impl<T> Clone for View<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for View<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").finish_non_exhaustive()
    }
}

impl<T> View<T> {
    /// What was compiled last. Before the first lists have been read it is what no objects at all give.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow().value)
    }

    /// Waits until it may show something else. `false`: the server is gone.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }

    /// Waits until the objects that there were at the start are compiled, or the server is gone.
    pub(crate) async fn ready(&self) {
        self.until(|_| true).await;
    }

    /// Waits until it is ready and shows something, or the server is gone.
    pub(crate) async fn until(&self, mut shows: impl FnMut(&T) -> bool) {
        let mut shown = self.0.clone();
        // An error says that the server is gone.
        let _ = shown.wait_for(|shown| shown.is_ready && shows(&shown.value)).await;
    }
}

impl Reader {
    /// Begins to follow these kinds, until the registry is gone. A kind that it does not have has no objects.
    pub(crate) fn view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        compile: impl Fn(&Objects) -> T + Send + Sync + 'static,
    ) -> View<T> {
        self.view_within(kinds, "", "", compile)
    }

    /// The same for objects in a namespace that match a selector, which is given as in a URL: all others cost nothing.
    pub(crate) fn view_within<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        namespace: &str,
        query: &str,
        compile: impl Fn(&Objects) -> T + Send + Sync + 'static,
    ) -> View<T> {
        let objects = Objects::new(kinds);
        let sources = kinds.iter().filter_map(|name| Some((*name, self.part(*name, namespace, query)?)));
        let (unlisted, steps): (Vec<_>, Vec<_>) = sources
            .map(|(name, (cache, filter))| {
                (name, follow(cache, filter).map(move |step| (name, step)).boxed())
            })
            .unzip();
        let first = Shown { value: Arc::new(compile(&objects)), is_ready: steps.is_empty() };
        let (sender, receiver) = watch::channel(first);
        let task = compiling(stream::select_all(steps), objects, unlisted, compile, sender);
        let stop = self.stop.clone();
        tokio::spawn(async move { stop.run_until_cancelled(task).await });
        View(receiver)
    }

    /// The same when what was stored when the server began is in it already, and what it has written since.
    pub(crate) async fn fresh_view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        compile: impl Fn(&Objects) -> T + Send + Sync + 'static,
    ) -> Result<View<T>> {
        for (cache, _) in kinds.iter().filter_map(|name| self.source(*name)) {
            cache.wait_own().await?;
        }
        let view = self.view(kinds, compile);
        view.ready().await;
        Ok(view)
    }

    /// All objects of a kind as such a view sees them: a start need not read again what the watch caches list anyway.
    pub(crate) async fn at_hand(&self, name: KindName) -> Result<Vec<Arc<Value>>> {
        if let Some((cache, _)) = self.source(name) {
            cache.wait_own().await?;
        }
        Lookup::list(self, name.0, name.1, "").await
    }

    /// The cache of a kind and what asks it for everything.
    pub(crate) fn source(&self, name: KindName) -> Option<(Cache, Filter)> {
        self.part(name, "", "")
    }

    /// The same for the objects in a namespace that match a selector, which is given as in a URL.
    pub(crate) fn part(
        &self,
        (group, plural): KindName,
        namespace: &str,
        query: &str,
    ) -> Option<(Cache, Filter)> {
        let kind = self.catalog().resource(group, plural)?;
        let options = ListOptions::parse(&Query::parse(query), true).ok()?;
        let filter = self.filter(&kind, namespace, "", &options).ok()?;
        Some((self.cache(&kind).ok()?, filter))
    }
}

/// What happened to which kind.
type Steps = stream::SelectAll<BoxStream<'static, (KindName, Step)>>;

/// Takes what comes, and compiles when nothing more is at hand and every kind was listed.
async fn compiling<T>(
    mut steps: Steps,
    mut objects: Objects,
    mut unlisted: Vec<KindName>,
    compile: impl Fn(&Objects) -> T,
    sender: watch::Sender<Shown<T>>,
) {
    let mut took = None;
    while let Some(first) = next(&mut steps, &mut objects, took.take()).await {
        let mut due = Some(first);
        while let Some((kind, step)) = due {
            unlisted.retain(|name| *name != kind);
            objects.take(kind, step);
            due = steps.next().now_or_never().flatten();
        }
        if !unlisted.is_empty() {
            continue;
        }
        if sender.is_closed() {
            return;
        }
        let started = tokio::time::Instant::now();
        sender.send_replace(Shown { value: Arc::new(compile(&objects)), is_ready: true });
        tokio::time::sleep(*took.insert(started.elapsed()) * REST).await;
    }
}

/// What happens next, after a round that `took` so long.
async fn next(steps: &mut Steps, objects: &mut Objects, took: Option<Duration>) -> Option<(KindName, Step)> {
    if let Some(took) = took {
        match tokio::time::timeout((took * QUIET).max(AT_LEAST), steps.next()).await {
            Ok(step) => return step,
            Err(_) => objects.shrink(),
        }
    }
    steps.next().await
}
