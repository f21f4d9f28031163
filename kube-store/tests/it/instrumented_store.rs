//! An instrumented store for server tests, and helpers to serve it and connect to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use futures::StreamExt;
use kube_store::{
    AutoCompaction, Config, EtcdServer, LeaseRequest, LeaseResponse, Member, MemoryStore, Metadata,
    RangeRequest, RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest,
    WatchStream,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

/// The key whose reads and writes hang forever.
pub(crate) const STUCK_KEY: &str = "stuck";
/// The lease whose TTL and keys cannot be read, as on a member that has lost its leader.
pub(crate) const UNREADABLE_LEASE: i64 = 404;

/// An in-memory store that hangs on requests for [`STUCK_KEY`], and counts the responses pulled from its watches.
#[derive(Debug)]
pub(crate) struct InstrumentedStore {
    pub(crate) inner: MemoryStore,
    /// The number of responses pulled from watches that have a start revision.
    pub(crate) pulled_responses: Arc<AtomicU64>,
    /// The reason with which every range read fails, if any.
    pub(crate) read_failure: Option<String>,
}

impl Default for InstrumentedStore {
    /// Disables auto-compaction, so that history is kept however slow the machine is.
    fn default() -> Self {
        let config = Config { auto_compaction: AutoCompaction::Off, ..Config::default() };
        Self {
            inner: MemoryStore::with_config(config).unwrap(),
            pulled_responses: Arc::default(),
            read_failure: None,
        }
    }
}

#[async_trait]
impl Store for InstrumentedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        if let Some(reason) = &self.read_failure {
            return Err(kube_store::Error::Unavailable { reason: reason.clone() });
        }
        if format!("{request:?}").contains(STUCK_KEY) {
            std::future::pending::<()>().await;
        }
        self.inner.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        if format!("{request:?}").contains(STUCK_KEY) {
            std::future::pending::<()>().await;
        }
        self.inner.txn(request).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let has_start_revision = request.start_revision.is_some();
        let stream = self.inner.watch(request).await?;
        let revision = stream.revision();
        let progress = stream.progress();
        let pulled_responses = self.pulled_responses.clone();
        let counted = stream.inspect(move |_| {
            if has_start_revision {
                pulled_responses.fetch_add(1, Ordering::Relaxed);
            }
        });
        Ok(WatchStream::new(revision, progress, counted))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        if matches!(request, LeaseRequest::TimeToLive { id: UNREADABLE_LEASE }) {
            return Err(kube_store::Error::Unavailable { reason: "no leader".into() });
        }
        self.inner.lease(request).await
    }

    fn metadata(&self) -> Option<&dyn Metadata> {
        self.inner.metadata()
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}

/// Serves a store over gRPC, and returns the address.
pub(crate) async fn serve(store: Arc<dyn Store>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, CancellationToken::new()));
    address
}

/// Connects with flow-control windows large enough that one unread stream does not block the others.
pub(crate) async fn connect(address: &str) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    endpoint
        .initial_stream_window_size(1 << 16)
        .initial_connection_window_size(1 << 24)
        .connect()
        .await
        .unwrap()
}
