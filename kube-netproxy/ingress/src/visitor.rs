//! What the requests of one connection share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::Metrics;
use crate::gateway::Door;
use crate::metrics::Connected;
use crate::upstream::Pool;

/// Who asks, and how. It counts as a connection for as long as it lives, also after an upgrade.
pub(crate) struct Visitor {
    pub(crate) peer: SocketAddr,
    /// As endpoints are told it.
    pub(crate) address: HeaderValue,
    pub(crate) door: Door,
    /// Of the runtime that its connection lives on.
    pub(crate) pool: Arc<Pool>,
    pub(crate) counts: Connected,
    pub(crate) has_asked: AtomicBool,
    _slot: OwnedSemaphorePermit,
}

impl Visitor {
    pub(crate) fn new(
        peer: SocketAddr,
        door: Door,
        pool: Arc<Pool>,
        metrics: &Metrics,
        slot: OwnedSemaphorePermit,
    ) -> Self {
        let address = peer.ip().to_canonical().to_string().parse().expect("an address is plain text");
        let counts = metrics.connected(door.scheme());
        Self { peer, address, door, pool, counts, has_asked: AtomicBool::new(false), _slot: slot }
    }

    pub(crate) fn scheme(&self) -> &'static str {
        self.door.scheme()
    }
}
