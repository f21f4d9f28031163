//! Graceful node shutdown: terminates the node's pods in priority order.
//!
//! `plan` decides the order; this module does the I/O.

mod grace;
mod plan;
mod switch;

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use tokio::sync::{mpsc, watch};

use self::plan::{LAST_WORDS, Schedule, Step};
use super::{PodTable, eviction::Order};
use crate::{
    Clock,
    config::Config,
    events::{Level, Recorder},
    pod::observed::Ending,
    seam::{ShutdownHold, ShutdownNews, ShutdownSource},
    worker::{Stage, Stages},
};

pub use grace::ShutdownGrace;
pub use switch::ShutdownSwitch;

/// Between two attempts to follow the source.
const RETRY: Duration = Duration::from_secs(1);

/// Waits for graceful node shutdown.
pub(super) struct MachineEnd {
    pub(super) source: Option<Arc<dyn ShutdownSource>>,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) events: Recorder,
    pub(super) table: PodTable,
    pub(super) stages: Stages,
    pub(super) orders: mpsc::Sender<Order>,
    /// Whether the node is shutting down.
    pub(super) closing: watch::Sender<bool>,
}

impl MachineEnd {
    /// Does not return.
    pub(super) async fn run(self) {
        let source = self.source.as_ref().filter(|_| !self.config.shutdown_grace.is_none());
        let Some(source) = source else { return std::future::pending().await };
        let needed = self.config.shutdown_grace.total().saturating_add(LAST_WORDS);
        let mut trouble = String::new();
        loop {
            match source.follow(needed).await {
                Ok(news) => {
                    trouble.clear();
                    self.follow(news).await;
                }
                // Said once: where there is nobody to ask, there will not be soon.
                Err(error) if trouble != error.to_string() => {
                    trouble = error.to_string();
                    tracing::warn!(%error, "no shutdown notifications: graceful node shutdown is unavailable");
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn follow(&self, mut news: BoxStream<'static, ShutdownNews>) {
        let mut ending: OptionFuture<BoxFuture<'_, ()>> = None.into();
        loop {
            tokio::select! {
                next = news.next() => match next {
                    Some(ShutdownNews::Begins(hold)) => {
                        self.tell(true, "Shutdown manager detected shutdown event");
                        ending = Some(Box::pin(self.end_pods(hold)) as BoxFuture<'_, ()>).into();
                    }
                    Some(ShutdownNews::CalledOff) => {
                        self.tell(false, "Shutdown manager detected shutdown cancellation");
                        ending = None.into();
                    }
                    Some(_) => {}
                    None => break,
                },
                Some(()) = &mut ending => ending = None.into(),
            }
        }
        // The machine may have taken its messenger first.
        ending.await;
    }

    fn tell(&self, closing: bool, message: &str) {
        tracing::info!(closing, "{message}");
        self.events.node(&self.config.node_name, Level::Normal, "Shutdown", message.to_owned());
        self.closing.send_replace(closing);
    }

    /// Ends all pods, and lets the machine go.
    async fn end_pods(&self, hold: ShutdownHold) {
        let mut stages = self.stages.subscribe();
        let pods: Vec<_> = self.table.all();
        let mut schedule = Schedule::new(&self.config.shutdown_grace, &pods);
        loop {
            let lasts = {
                let stages = stages.borrow_and_update().clone();
                move |uid: &str| stages.get(uid).is_some_and(|stage| *stage != Stage::Settled)
            };
            match schedule.step(self.clock.now(), lasts) {
                Step::End(group) => {
                    for (uid, grace) in group {
                        self.end(uid, grace).await;
                    }
                }
                Step::Wait(until) => tokio::select! {
                    () = tokio::time::sleep_until(self.clock.instant(until)) => {}
                    _ = stages.changed() => {}
                },
                Step::Done => break,
            }
        }
        tracing::info!("pods terminated, node shutdown may proceed");
        drop(hold);
    }

    async fn end(&self, uid: String, grace: i64) {
        let message = "Pod was terminated in response to imminent node shutdown.".to_owned();
        let ending = Ending { reason: "Terminated", message, grace: Some(grace), disrupts: true };
        // Nobody takes orders any more when the agent ends.
        let _unheard = self.orders.send((uid, ending)).await;
    }
}
