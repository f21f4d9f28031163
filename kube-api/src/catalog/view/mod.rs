//! Views: in-memory state compiled from the objects of some kinds, for per-request decisions such as authorization.
//!
//! Code that runs on every request must not read the store or block. A view follows the watch caches of its
//! kinds and recompiles when an object changes, and readers share the latest result. A burst of changes is
//! compiled once. Compilation is throttled to a small fraction of the time, however large the input, so a
//! view can lag by a few times the duration of one compilation.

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
use kube_api_storage::cache::{ObjectFilter, WatchCache};
use kube_api_storage::request::{ListOptions, Query};
use serde_json::Value;
use tokio::sync::watch;

pub(crate) use follow::{ReflectorEvent, follow};
pub(crate) use objects::ViewObjects;

use crate::catalog::Reader;

/// The API group and plural resource name of a kind.
pub(crate) type KindName = (&'static str, &'static str);

/// The pause after a compilation, as a multiple of the compilation's duration.
const PAUSE_FACTOR: u32 = 4;
/// The idle time after which a view drops its decoded objects, as a multiple of the last compilation's
/// duration. Decoding them again then also takes only a small fraction of the time.
const IDLE_FACTOR: u32 = 50;
const MIN_IDLE_TIME: Duration = Duration::from_millis(100);

/// A continuously updated value compiled from the objects of some kinds. Cheap to clone.
pub(crate) struct View<T>(watch::Receiver<ViewState<T>>);

struct ViewState<T> {
    value: Arc<T>,
    /// Whether the initial list of every kind has been received.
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
    /// Returns the latest compiled value. Until the initial lists arrive, this is the value compiled from no
    /// objects.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow().value)
    }

    /// Waits until the value may have changed. Returns `false` if the server has shut down.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }

    /// Waits until the initial lists are compiled, or the server shuts down.
    pub(crate) async fn ready(&self) {
        self.wait_until(|_| true).await;
    }

    /// Waits until the view is ready and its value satisfies `predicate`, or the server shuts down.
    pub(crate) async fn wait_until(&self, mut predicate: impl FnMut(&T) -> bool) {
        let mut state = self.0.clone();
        // An error means that the server has shut down.
        let _ = state.wait_for(|state| state.is_ready && predicate(&state.value)).await;
    }
}

impl Reader {
    /// Starts a view over `kinds` that runs until the registry is dropped. A kind that is not served has no
    /// objects.
    pub(crate) fn view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        compile: impl Fn(&ViewObjects) -> T + Send + Sync + 'static,
    ) -> View<T> {
        self.filtered_view(kinds, "", "", compile)
    }

    /// Starts a view over the objects in `namespace` that match the selectors in the URL query string
    /// `query`. Other objects cost nothing.
    pub(crate) fn filtered_view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        namespace: &str,
        query: &str,
        compile: impl Fn(&ViewObjects) -> T + Send + Sync + 'static,
    ) -> View<T> {
        let objects = ViewObjects::new(kinds);
        let sources = kinds
            .iter()
            .filter_map(|name| Some((*name, self.filtered_watch_source(*name, namespace, query)?)));
        let (unlisted, events): (Vec<_>, Vec<_>) = sources
            .map(|(name, (cache, filter))| {
                (name, follow(cache, filter).map(move |event| (name, event)).boxed())
            })
            .unzip();
        let first = ViewState { value: Arc::new(compile(&objects)), is_ready: events.is_empty() };
        let (sender, receiver) = watch::channel(first);
        let task = compile_loop(stream::select_all(events), objects, unlisted, compile, sender);
        let stop = self.stop.clone();
        tokio::spawn(async move { stop.run_until_cancelled(task).await });
        View(receiver)
    }

    /// Starts a view, and waits until it includes everything stored at startup and all of this server's
    /// writes since.
    pub(crate) async fn synced_view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [KindName],
        compile: impl Fn(&ViewObjects) -> T + Send + Sync + 'static,
    ) -> Result<View<T>> {
        for (cache, _) in kinds.iter().filter_map(|name| self.watch_source(*name)) {
            cache.wait_for_own_writes().await?;
        }
        let view = self.view(kinds, compile);
        view.ready().await;
        Ok(view)
    }

    /// Lists a kind from its watch cache once that includes this server's writes. Saves startup code from
    /// listing the store a second time.
    pub(crate) async fn list_synced(&self, name: KindName) -> Result<Vec<Arc<Value>>> {
        if let Some((cache, _)) = self.watch_source(name) {
            cache.wait_for_own_writes().await?;
        }
        Lookup::list(self, name.0, name.1, "").await
    }

    /// Returns the watch cache of a kind and a filter that matches all its objects.
    pub(crate) fn watch_source(&self, name: KindName) -> Option<(WatchCache, ObjectFilter)> {
        self.filtered_watch_source(name, "", "")
    }

    /// Returns the watch cache of a kind and a filter for the objects in `namespace` that match the selectors
    /// in the URL query string `query`.
    pub(crate) fn filtered_watch_source(
        &self,
        (group, plural): KindName,
        namespace: &str,
        query: &str,
    ) -> Option<(WatchCache, ObjectFilter)> {
        let kind = self.catalog().resource(group, plural)?;
        let options = ListOptions::parse(&Query::parse(query), true).ok()?;
        let filter = self.filter(&kind, namespace, "", &options).ok()?;
        Some((self.cache(&kind).ok()?, filter))
    }
}

/// The merged event streams of a view, with each event tagged by its kind.
type EventStreams = stream::SelectAll<BoxStream<'static, (KindName, ReflectorEvent)>>;

/// Applies events, and recompiles once no more are pending and every kind has been listed.
async fn compile_loop<T>(
    mut events: EventStreams,
    mut objects: ViewObjects,
    mut unlisted: Vec<KindName>,
    compile: impl Fn(&ViewObjects) -> T,
    sender: watch::Sender<ViewState<T>>,
) {
    let mut took = None;
    while let Some(first) = next_event(&mut events, &mut objects, took.take()).await {
        let mut pending = Some(first);
        while let Some((kind, event)) = pending {
            unlisted.retain(|name| *name != kind);
            objects.apply(kind, event);
            pending = events.next().now_or_never().flatten();
        }
        if !unlisted.is_empty() {
            continue;
        }
        if sender.is_closed() {
            return;
        }
        let started = tokio::time::Instant::now();
        sender.send_replace(ViewState { value: Arc::new(compile(&objects)), is_ready: true });
        tokio::time::sleep(*took.insert(started.elapsed()) * PAUSE_FACTOR).await;
    }
}

/// Waits for the next event. Drops the decoded objects if the wait is long compared to `took`, the duration
/// of the last compilation.
async fn next_event(
    events: &mut EventStreams,
    objects: &mut ViewObjects,
    took: Option<Duration>,
) -> Option<(KindName, ReflectorEvent)> {
    if let Some(took) = took {
        match tokio::time::timeout((took * IDLE_FACTOR).max(MIN_IDLE_TIME), events.next()).await {
            Ok(event) => return event,
            Err(_) => objects.drop_decoded(),
        }
    }
    events.next().await
}
