//! Queues finished spans and sends them to the collector in batches.

use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use kube_shared_base::{Outage, error_chain};
use kube_shared_transport::Dialer;
use kube_shared_transport::grpc::{lazy_channel, lazy_unix_channel};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use crate::trace::config::CollectorAddress;
use crate::trace::otlp::{EXPORT_PATH, ExportRequest, Resource, ResourceSpans, Scope, ScopeSpans, Span};

/// The number of spans that may wait. Later ones are dropped.
pub(crate) const MAX_QUEUED: usize = 2048;
pub(crate) const MAX_BATCH: usize = 512;
/// How long a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(5);
pub(crate) const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Exporter {
    address: CollectorAddress,
    dialer: Dialer,
    resource: Resource,
    /// Runs the exports, because a span may end on a thread without a runtime.
    runtime: Option<Handle>,
    queue: Mutex<Vec<Span>>,
    batch_is_full: Notify,
    /// Held during an export.
    connection: tokio::sync::Mutex<CollectorConnection>,
}

#[derive(Debug, Default)]
struct CollectorConnection {
    channel: Option<Channel>,
    outage: Outage,
}

/// The reason why spans were lost. Each message includes its cause, because it is logged on its own.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Timeout(Elapsed),
    #[error("{}", error_chain(.0))]
    Transport(#[source] tonic::transport::Error),
    #[error("{}", .0.message())]
    Call(#[source] Box<tonic::Status>),
}

impl Exporter {
    pub(crate) fn new(address: CollectorAddress, dialer: Dialer, resource: Resource) -> Arc<Self> {
        Arc::new(Self {
            address,
            dialer,
            resource,
            runtime: Handle::try_current().ok(),
            queue: Mutex::default(),
            batch_is_full: Notify::new(),
            connection: tokio::sync::Mutex::default(),
        })
    }

    /// Queues a span. The first one in the queue starts the task that empties it, so that an idle process has no timer.
    pub(crate) fn push(self: &Arc<Self>, span: Span) {
        let mut queue = self.queue.lock();
        // A span ends in a destructor, which cannot wait for the collector, so a full queue loses the span.
        if queue.len() >= MAX_QUEUED {
            return;
        }
        let is_first = queue.is_empty();
        queue.push(span);
        let fills_batch = queue.len() == MAX_BATCH;
        drop(queue);

        if is_first {
            self.schedule_export();
        }
        if fills_batch {
            self.batch_is_full.notify_one();
        }
    }

    /// Starts a task that exports once the batch is full or its delay has passed. Does nothing without a runtime.
    fn schedule_export(self: &Arc<Self>) {
        let Some(runtime) = self.runtime.clone().or_else(|| Handle::try_current().ok()) else { return };
        let this = Arc::clone(self);
        runtime.spawn(async move {
            // A timeout only means that the batch is not full.
            let _ = timeout(BATCH_DELAY, this.batch_is_full.notified()).await;
            this.export().await;
        });
    }

    /// Sends the queued spans. They are lost if the collector does not take them.
    pub(crate) async fn export(&self) {
        let mut connection = self.connection.lock().await;
        let spans = std::mem::take(&mut *self.queue.lock());
        if spans.is_empty() {
            return;
        }

        // The channel is put back only after a success, so the export after a failure has a new connection.
        let channel = connection.channel.take().unwrap_or_else(|| self.connect());
        let sent = timeout(EXPORT_TIMEOUT, self.send(channel.clone(), spans)).await;
        match sent.unwrap_or_else(|elapsed| Err(ExportError::Timeout(elapsed))) {
            Ok(()) => {
                connection.channel = Some(channel);
                connection.outage.recovered();
            }
            Err(error) => connection.outage.failed("export traces", &error),
        }
    }

    fn connect(&self) -> Channel {
        let origin = match &self.address {
            CollectorAddress::Tcp(host, port) if host.contains(':') => format!("http://[{host}]:{port}"),
            CollectorAddress::Tcp(host, port) => format!("http://{host}:{port}"),
            CollectorAddress::Unix(path) => return lazy_unix_channel(path),
        };
        lazy_channel(origin.parse().unwrap_or_default(), self.dialer.clone())
    }

    async fn send(&self, channel: Channel, mut spans: Vec<Span>) -> Result<(), ExportError> {
        let mut client = Grpc::new(channel);
        while !spans.is_empty() {
            let batch = spans.split_off(spans.len().saturating_sub(MAX_BATCH));
            let request = tonic::Request::new(self.export_request(batch));

            client.ready().await.map_err(ExportError::Transport)?;
            client
                .unary(request, PathAndQuery::from_static(EXPORT_PATH), ProstCodec::<_, ()>::default())
                .await
                .map_err(|status| ExportError::Call(Box::new(status)))?;
        }
        Ok(())
    }

    fn export_request(&self, spans: Vec<Span>) -> ExportRequest {
        let scope = Scope { name: env!("CARGO_PKG_NAME").to_owned() };
        let scope_spans = vec![ScopeSpans { scope, spans }];
        ExportRequest { resource_spans: vec![ResourceSpans { resource: self.resource.clone(), scope_spans }] }
    }
}
