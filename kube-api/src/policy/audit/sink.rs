//! Where events go.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;

use super::Event;

/// An event was not kept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuditError(pub String);

/// Takes audit events.
///
/// Requests wait until [`AuditSink::record`] returns: what takes long belongs into a queue that is bounded in bytes. Events of one request
/// come in order, those of several at the same time. A request whose client has gone ends its call early or not at all; its last event may
/// then come twice.
#[async_trait]
pub trait AuditSink: Send + Sync + Debug + 'static {
    /// Takes an event.
    ///
    /// # Errors
    /// The event is lost. If the request has only just been received, it is refused then; so a sink that would rather let requests pass
    /// counts the loss ([`AuditSink::lost`]) and says that all is well.
    async fn record(&self, event: &Event) -> Result<(), AuditError>;

    /// Waits until whatever was taken is where it belongs. Whoever ends a server calls it last. By default nothing waits.
    async fn flush(&self) {}

    /// How many events were lost so far, by the name of the part that has lost them, for `apiserver_audit_error_total`. By default none.
    fn lost(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// How many bytes of events wait, by the name of the part that keeps them. By default none.
    fn waiting(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

/// Adds numbers up that are of the same part.
fn sums(all: impl Iterator<Item = (&'static str, u64)>) -> Vec<(&'static str, u64)> {
    let mut sums: Vec<(&'static str, u64)> = Vec::new();
    for (name, number) in all {
        match sums.iter_mut().find(|(known, _)| *known == name) {
            Some((_, sum)) => *sum += number,
            None => sums.push((name, number)),
        }
    }
    sums
}

/// Several sinks, each of which gets every event.
#[async_trait]
impl AuditSink for Vec<Arc<dyn AuditSink>> {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        let mut result = Ok(());
        for sink in self {
            result = result.and(sink.record(event).await);
        }
        result
    }

    async fn flush(&self) {
        for sink in self {
            sink.flush().await;
        }
    }

    fn lost(&self) -> Vec<(&'static str, u64)> {
        sums(self.iter().flat_map(|sink| sink.lost()))
    }

    fn waiting(&self) -> Vec<(&'static str, u64)> {
        sums(self.iter().flat_map(|sink| sink.waiting()))
    }
}
