//! The changes of one kind, from its watch cache, for ever.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, stream};
use kube_api_storage::cache::{Cache, ChangeKind, Delivery, Entry, Filter, Start, Watcher};

/// What happened.
#[derive(Debug)]
pub(crate) enum Step {
    /// These are all the objects there are; whatever was known before is out of date.
    All(Vec<Arc<Entry>>),
    /// An object came or changed.
    Put(Arc<Entry>),
    /// The object of this key went.
    Gone(Bytes),
}

/// How long to wait before the next attempt to begin.
const RETRY: Duration = Duration::from_millis(100);

/// Follows the objects that match, first with all there are. Whenever changes may have been missed, it begins again.
pub(crate) fn follow(cache: Cache, filter: Filter) -> impl Stream<Item = Step> + Send + 'static {
    stream::unfold((cache, filter, None::<Watcher>), |(cache, filter, mut watcher)| async move {
        while let Some(current) = &mut watcher {
            let step = match current.next().await {
                Some(Delivery::Change(told)) if told.kind == ChangeKind::Deleted => {
                    Step::Gone(told.entry.key.clone())
                }
                Some(Delivery::Change(told)) => Step::Put(Arc::clone(&told.entry)),
                Some(Delivery::Bookmark(_)) => continue,
                None => break,
            };
            return Some((step, (cache, filter, watcher)));
        }
        let (all, begun) = begin(&cache, &filter).await;
        Some((Step::All(all), (cache, filter, Some(begun))))
    })
}

async fn begin(cache: &Cache, filter: &Filter) -> (Vec<Arc<Entry>>, Watcher) {
    loop {
        if cache.wait_ready().await.is_ok()
            && let Ok(mut watcher) = cache.watch(filter.clone(), Start::Current, false)
        {
            let initial = std::iter::from_fn(|| watcher.initial());
            let entry = |delivery| match delivery {
                Delivery::Change(told) => Some(Arc::clone(&told.entry)),
                Delivery::Bookmark(_) => None,
            };
            let all = initial.filter_map(entry).collect();
            return (all, watcher);
        }
        tokio::time::sleep(RETRY).await;
    }
}
