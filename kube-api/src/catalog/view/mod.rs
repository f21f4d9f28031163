//! Materialized views: in-memory state computed from the watched objects of some kinds, for per-request
//! decisions such as authorization.
//!
//! Code that runs on every request must not read the store or block. A materialized view follows the watch
//! caches of its kinds and is recomputed when an object changes, and readers share the latest result. A burst
//! of changes causes one recomputation. Recomputation is throttled to a small fraction of the time, however
//! large the input, so a view can lag by a few times the duration of one recomputation. A large view can lag by
//! a quarter of a second under sustained changes.

mod objects;
mod reflector;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use kube_api_http::request::{ListOptions, QueryParams};
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_storage::cache::{ObjectFilter, WatchCache};
use kube_shared_base::Pacer;
use serde_json::Value;
use tokio::sync::watch;

pub(crate) use objects::WatchedObjects;
pub(crate) use reflector::{ReflectorEvent, follow};

use crate::catalog::ApiStateReader;

/// The API group and plural resource name of a kind.
pub(crate) type StaticGroupResource = (&'static str, &'static str);

/// The shortest pause after recomputing a materialized view, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 4;
/// The longest pause that sustained changes cause, unless [`PAUSE_FACTOR`] asks for more.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Views of fewer objects get only the shortest pause, so that in a small cluster a client can use a RoleBinding
/// or a webhook right after creating it, however many it has just created.
const MIN_PACED_OBJECTS: usize = 500;
/// The idle time after which a materialized view drops its decoded objects, as a multiple of the duration of
/// its last recomputation. Decoding them again then also takes only a small fraction of the time.
const IDLE_FACTOR: u32 = 50;
const MIN_IDLE_TIME: Duration = Duration::from_millis(100);

/// A value that is recomputed whenever the watched objects of some kinds change. Cheap to clone.
pub(crate) struct MaterializedView<T>(watch::Receiver<MaterializedViewState<T>>);

struct MaterializedViewState<T> {
    value: Arc<T>,
    /// Whether the initial list of every kind has been received.
    is_ready: bool,
}

impl<T> Clone for MaterializedView<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for MaterializedView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MaterializedView").finish_non_exhaustive()
    }
}

impl<T> MaterializedView<T> {
    /// Returns the latest value of the materialized view. Until the initial lists arrive, this is the value
    /// computed from no objects.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow().value)
    }

    /// Waits until the value may have changed. Returns `false` if the server has shut down.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }

    /// Waits until the value has been computed from the initial lists of all kinds, or the server shuts down.
    pub(crate) async fn ready(&self) {
        self.wait_until(|_| true).await;
    }

    /// Waits until the initial lists are processed and the computed value satisfies `predicate`, or the
    /// server shuts down.
    pub(crate) async fn wait_until(&self, mut predicate: impl FnMut(&T) -> bool) {
        let mut state = self.0.clone();
        // An error means that the server has shut down.
        let _ = state.wait_for(|state| state.is_ready && predicate(&state.value)).await;
    }
}

impl ApiStateReader {
    /// Starts a materialized view of the objects of `kinds`, which runs until the registry is dropped. A kind
    /// that is not served has no objects.
    pub(crate) fn view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [StaticGroupResource],
        compile: impl Fn(&WatchedObjects) -> T + Send + Sync + 'static,
    ) -> MaterializedView<T> {
        self.filtered_view(kinds, "", "", compile)
    }

    /// Starts a materialized view of the objects in `namespace` that match the selectors in the URL query
    /// string `query`. Other objects cost nothing.
    pub(crate) fn filtered_view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [StaticGroupResource],
        namespace: &str,
        query: &str,
        compile: impl Fn(&WatchedObjects) -> T + Send + Sync + 'static,
    ) -> MaterializedView<T> {
        let objects = WatchedObjects::new(kinds);
        let mut unlisted = Vec::new();
        let mut events = Vec::new();
        for &kind in kinds {
            if let Some((cache, filter)) = self.filtered_watch_source(kind, namespace, query) {
                unlisted.push(kind);
                events.push(follow(cache, filter).map(move |event| (kind, event)).boxed());
            }
        }

        // If no kind is served, no list will arrive, so the view is ready at once.
        let first = MaterializedViewState { value: Arc::new(compile(&objects)), is_ready: events.is_empty() };
        let (sender, receiver) = watch::channel(first);

        let task = compile_loop(stream::select_all(events), objects, unlisted, compile, sender);
        let stop = self.stop.clone();
        self.tasks.spawn("materialized view", stop.run_until_cancelled_owned(task.boxed()));
        MaterializedView(receiver)
    }

    /// Starts a materialized view, and waits until it includes everything stored at startup and all of this
    /// server's writes since.
    pub(crate) async fn synced_view<T: Send + Sync + 'static>(
        &self,
        kinds: &'static [StaticGroupResource],
        compile: impl Fn(&WatchedObjects) -> T + Send + Sync + 'static,
    ) -> Result<MaterializedView<T>> {
        for (cache, _) in kinds.iter().filter_map(|name| self.watch_source(*name)) {
            cache.wait_for_own_writes().await?;
        }
        let view = self.view(kinds, compile);
        view.ready().await;
        Ok(view)
    }

    /// Lists a kind from its watch cache once that includes this server's writes. Saves startup code from
    /// listing the store a second time.
    pub(crate) async fn list_synced(&self, name: StaticGroupResource) -> Result<Vec<Arc<Value>>> {
        if let Some((cache, _)) = self.watch_source(name) {
            cache.wait_for_own_writes().await?;
        }
        let (group, plural) = name;
        Lookup::list(self, group, plural, "").await
    }

    /// Returns the watch cache of a kind and a filter that matches all its objects.
    pub(crate) fn watch_source(&self, name: StaticGroupResource) -> Option<(WatchCache, ObjectFilter)> {
        self.filtered_watch_source(name, "", "")
    }

    /// Returns the watch cache of a kind and a filter for the objects in `namespace` that match the selectors
    /// in the URL query string `query`. Returns `None` if the kind is not served, or cannot be watched with
    /// that query, which is logged.
    pub(crate) fn filtered_watch_source(
        &self,
        (group, plural): StaticGroupResource,
        namespace: &str,
        query: &str,
    ) -> Option<(WatchCache, ObjectFilter)> {
        let kind = self.catalog().resource(group, plural)?;
        match self.cache_and_filter(&kind, namespace, query) {
            Ok(source) => Some(source),
            Err(error) => {
                tracing::warn!(group, plural, %error, "failed to watch a resource, treating it as not served");
                None
            }
        }
    }

    fn cache_and_filter(
        &self,
        kind: &Kind,
        namespace: &str,
        query: &str,
    ) -> Result<(WatchCache, ObjectFilter)> {
        let is_watch = true;
        let options = ListOptions::parse(&QueryParams::parse(query), is_watch)?;
        let filter = self.filter(kind, namespace, "", &options)?;
        Ok((self.cache(kind)?, filter))
    }
}

/// The merged watch streams that feed a materialized view, with each event tagged by its kind.
type MergedWatchStreams = stream::SelectAll<BoxStream<'static, (StaticGroupResource, ReflectorEvent)>>;

/// Applies watch events, and recomputes the materialized view once no more are pending and every kind has
/// been listed.
async fn compile_loop<T>(
    mut events: MergedWatchStreams,
    mut objects: WatchedObjects,
    mut unlisted: Vec<StaticGroupResource>,
    compile: impl Fn(&WatchedObjects) -> T,
    sender: watch::Sender<MaterializedViewState<T>>,
) {
    let mut last_duration = None;
    let mut pacer = Pacer::new(MAX_PAUSE);
    while let Some(first) = next_event(&mut events, &mut objects, last_duration.take()).await {
        // All pending events are applied first, so that a burst causes one recomputation.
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
        sender.send_replace(MaterializedViewState { value: Arc::new(compile(&objects)), is_ready: true });
        let took = started.elapsed();
        last_duration = Some(took);

        let pause = pause_after(took, objects.count(), &mut pacer);
        tokio::time::sleep(pause).await;
    }
}

/// Returns the pause after a recomputation from this many objects.
fn pause_after(took: Duration, objects: usize, pacer: &mut Pacer) -> Duration {
    let shortest = took * PAUSE_FACTOR;
    if objects < MIN_PACED_OBJECTS { shortest } else { pacer.pause_after(took).max(shortest) }
}

/// Waits for the next watch event. Drops the decoded objects if the wait is long compared to `took`, the
/// duration of the last recomputation.
async fn next_event(
    events: &mut MergedWatchStreams,
    objects: &mut WatchedObjects,
    took: Option<Duration>,
) -> Option<(StaticGroupResource, ReflectorEvent)> {
    if let Some(took) = took {
        match tokio::time::timeout((took * IDLE_FACTOR).max(MIN_IDLE_TIME), events.next()).await {
            Ok(event) => return event,
            Err(_) => objects.drop_decoded(),
        }
    }
    events.next().await
}
