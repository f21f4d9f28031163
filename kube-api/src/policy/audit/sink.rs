//! The trait for destinations of audit events.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Event;

/// An error from creating an audit sink or recording an event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuditError(pub String);

/// A destination for audit events.
///
/// Requests wait until [`AuditSink::record`] returns, so slow work belongs in a queue that is bounded in
/// bytes. The events of one request arrive in order, and those of different requests concurrently. If a
/// client disconnects, its call may be cancelled, and the request's last event may then be recorded twice.
///
/// This sink counts the requests that were forbidden:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// # use std::sync::atomic::{AtomicU64, Ordering};
/// use k8s_openapi::api::core::v1::Secret;
/// use kube_api::audit::{AuditError, AuditSink, Event, Policy};
/// use kube_api::{ApiServer, User, async_trait};
///
/// #[derive(Debug, Default)]
/// struct Denials(AtomicU64);
///
/// #[async_trait]
/// impl AuditSink for Denials {
///     async fn record(&self, event: &Event) -> Result<(), AuditError> {
///         if event.response_status.as_ref().is_some_and(|status| status.code == 403) {
///             self.0.fetch_add(1, Ordering::Relaxed);
///         }
///         Ok(())
///     }
/// }
///
/// let policy = Policy::from_yaml("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")?;
/// let denials = Arc::new(Denials::default());
/// let store = Arc::new(kube_store::MemoryStore::new());
/// let server = ApiServer::builder(store).audit(policy, denials.clone()).build().await?;
///
/// let ann = kube::Client::new(server.as_user(User::new("ann", ["developers"])), "default");
/// assert!(kube::Api::<Secret>::default_namespaced(ann).get("password").await.is_err());
/// assert_eq!(denials.0.load(Ordering::Relaxed), 1);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait AuditSink: Send + Sync + Debug + 'static {
    /// Records an event.
    ///
    /// # Errors
    /// Returns an error if the event is lost. At the `RequestReceived` stage, an error also fails the
    /// request. A sink that should never fail requests counts the loss in [`AuditSink::lost`] and returns
    /// `Ok`.
    async fn record(&self, event: &Event) -> Result<(), AuditError>;

    /// Waits until all recorded events are delivered. Call it last when shutting down a server. The default
    /// returns immediately.
    async fn flush(&self) {}

    /// Resolves once the sink can never deliver again, as when its background task has panicked. The server then
    /// [fails](crate::ApiServer::failure). The default never resolves.
    async fn failed(&self) {
        std::future::pending().await
    }

    /// Returns the number of events dropped so far, by the name of the component that dropped them, for
    /// `apiserver_audit_error_total`. Empty by default.
    fn lost(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Returns the bytes of buffered events, by the name of the component that holds them. Empty by default.
    fn waiting(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

/// Sums the counts that have the same component name.
fn sum_by_name(all: impl Iterator<Item = (&'static str, u64)>) -> Vec<(&'static str, u64)> {
    let mut sums: Vec<(&'static str, u64)> = Vec::new();
    for (name, number) in all {
        match sums.iter_mut().find(|(existing, _)| *existing == name) {
            Some((_, sum)) => *sum += number,
            None => sums.push((name, number)),
        }
    }
    sums
}

/// A union of sinks, each of which receives every event.
#[async_trait]
impl AuditSink for Vec<Arc<dyn AuditSink>> {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        // A failing sink must not keep the event from the others. The first error is returned.
        let mut result = Ok(());
        for sink in self {
            let recorded = sink.record(event).await;
            if result.is_ok() {
                result = recorded;
            }
        }
        result
    }

    async fn flush(&self) {
        for sink in self {
            sink.flush().await;
        }
    }

    async fn failed(&self) {
        let mut failures: FuturesUnordered<_> = self.iter().map(|sink| sink.failed()).collect();
        if failures.next().await.is_none() {
            // An empty union never fails.
            std::future::pending().await
        }
    }

    fn lost(&self) -> Vec<(&'static str, u64)> {
        sum_by_name(self.iter().flat_map(|sink| sink.lost()))
    }

    fn waiting(&self) -> Vec<(&'static str, u64)> {
        sum_by_name(self.iter().flat_map(|sink| sink.waiting()))
    }
}
