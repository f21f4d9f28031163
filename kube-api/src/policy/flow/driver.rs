//! Priority and fairness of a running server.

use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::Sizes;
use kube_api_storage::config::Config;
use kube_api_storage::request::{Query, RequestInfo, Verb};
use kube_api_storage::user::User;

use super::due::Due;
use super::level::Levels;
use super::metrics::Shown;
use super::plan::{Plan, Schema};
use super::seat::Seat;
use super::{GROUP, KINDS};
use crate::catalog::Reader;
use crate::catalog::view::{Objects, View};

/// As good as any number of places, and sums of it are still numbers.
const ANY: u32 = u32::MAX / 1024;
/// How often places are lent anew.
const REBALANCE: Duration = Duration::from_secs(10);
/// The longest that a request waits for a place.
const PATIENCE: Duration = Duration::from_secs(60);
/// What a list may take of memory at once, and what of it makes one place, in bytes. Longer ones are put together while they are read.
const LIST: usize = 1_000_000;
const SEAT: usize = 100_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) view: View<Plan>,
    patience: Duration,
}

impl Flow {
    /// Makes the objects that every cluster has, and begins to follow all of them.
    pub(crate) async fn start<W: Future<Output = ()>>(
        reader: &Reader,
        write: impl FnOnce(Vec<Due>) -> W,
    ) -> Result<Self> {
        let Config { max_requests_inflight, max_mutating_requests_inflight, request_timeout, .. } =
            &reader.config;
        let total = max_requests_inflight.saturating_add(*max_mutating_requests_inflight);
        let total = u32::try_from(total).ok().filter(|total| *total > 0).unwrap_or(ANY).min(ANY);
        let levels = Arc::new(Levels::new(total));
        let serves = KINDS.iter().all(|(_, plural)| reader.kind(GROUP, "v1", plural).is_ok());
        let shared = Arc::clone(&levels);
        let compile = move |objects: &Objects| {
            let plan = Plan::new(objects, &shared);
            // A platform without these kinds goes by what they would say by default.
            if serves { plan } else { Plan { due: Vec::new(), ..plan } }
        };
        let mut view = reader.fresh_view(KINDS, compile.clone()).await?;
        let due = view.get().due.clone();
        if !due.is_empty() {
            write(due).await;
            // The first request finds what was written.
            view = reader.fresh_view(KINDS, compile).await?;
        }
        let stop = reader.stop.clone();
        tokio::spawn(async move { stop.run_until_cancelled(rebalancing(levels)).await });
        Ok(Self { view, patience: PATIENCE.min(*request_timeout / 4) })
    }

    /// Shows what is counted.
    pub(crate) fn register(&self, registry: &mut prometheus_client::registry::Registry) {
        registry.register_collector(Box::new(Shown(self.view.clone())));
    }

    /// What a request belongs to.
    pub(crate) fn schema(&self, user: &User, info: &RequestInfo) -> Option<Arc<Schema>> {
        self.view.get().schema(user, info).cloned()
    }

    /// Waits for the places that a request needs.
    ///
    /// # Errors
    /// There are too many, and this one is to come again later.
    pub(crate) async fn enter(
        &self,
        schema: &Arc<Schema>,
        reader: &Reader,
        (user, info): (&User, &RequestInfo),
        query: &str,
    ) -> Result<Seat> {
        let seats = width(reader, info, query).min(schema.level.share().widest).max(1);
        let reads = match &info.verb {
            Verb::Get | Verb::List | Verb::Watch => true,
            Verb::Http(method) => matches!(method.as_str(), "get" | "head"),
            _ => false,
        };
        let wanted = (seats, schema.flow(user, info));
        let entered = schema.level.enter(schema, wanted, !reads, self.patience).await;
        entered.map_err(|retry_after| Error::Overloaded { retry_after })
    }
}

/// The places that a request takes: one, but for long lists.
fn width(reader: &Reader, info: &RequestInfo, query: &str) -> u32 {
    let is_list = match info.verb {
        Verb::List => true,
        Verb::Watch => Query::parse(query).flag("sendInitialEvents"),
        _ => false,
    };
    if !is_list || !info.is_resource || !info.name.is_empty() {
        return 1;
    }
    let kind = reader.kind(&info.group, &info.version, &info.resource);
    let Ok(cache) = kind.and_then(|kind| reader.cache(&kind)) else { return 1 };
    let Sizes { objects, bytes, .. } = cache.sizes();
    let limit =
        Query::parse(query).get("limit").and_then(|limit| limit.parse().ok()).filter(|limit| *limit > 0);
    let part = limit.unwrap_or(objects).min(objects);
    let bytes = (bytes / objects.max(1)).saturating_mul(part).min(LIST);
    u32::try_from(bytes.div_ceil(SEAT)).unwrap_or(1)
}

async fn rebalancing(levels: Arc<Levels>) {
    loop {
        tokio::time::sleep(REBALANCE).await;
        levels.rebalance();
    }
}
