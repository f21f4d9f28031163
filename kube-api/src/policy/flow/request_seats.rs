//! The seats of one request, which it gives up while it waits for something that upstream never waits for.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_schema::error::{Error, Result};
use parking_lot::Mutex;

use super::level::SeatRequest;
use super::plan::CompiledFlowSchema;
use super::seat::SeatGuard;
use crate::net::tenant_memory::ReleasablePermit;

/// A request's claim to seats, and the seats while it has them. They are released on drop.
#[derive(Debug)]
pub(crate) struct RequestSeats {
    schema: Arc<CompiledFlowSchema>,
    request: SeatRequest,
    held: Mutex<Option<SeatGuard>>,
}

impl RequestSeats {
    /// Creates a claim that holds no seats yet.
    pub(super) fn new(schema: Arc<CompiledFlowSchema>, request: SeatRequest) -> Self {
        Self { schema, request, held: Mutex::default() }
    }

    /// Whether other requests are queued for the seats of this priority level.
    pub(crate) fn is_contended(&self) -> bool {
        self.schema.level.backlog() > 0
    }

    /// Waits for the seats, unless the request has them. Fails if the priority level is overloaded.
    pub(crate) async fn acquire(&self) -> Result<()> {
        if self.held.lock().is_some() {
            return Ok(());
        }

        let acquired = self.schema.level.acquire(&self.schema, self.request).await;
        let guard =
            acquired.map_err(|rejected| Error::Overloaded { retry_after: rejected.retry_after_secs })?;
        *self.held.lock() = Some(guard);
        Ok(())
    }
}

#[async_trait]
impl ReleasablePermit for RequestSeats {
    fn release(&self) {
        *self.held.lock() = None;
    }

    async fn reacquire(&self) -> Result<()> {
        self.acquire().await
    }
}
