//! An accepted client connection, which is served as HTTP or relayed.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::forward::RequestForwarder;
use crate::forwarding::client_info::ClientConnectionState;

/// An accepted client connection, with the state needed to serve it.
pub(crate) struct ClientConnection {
    pub(crate) forwarder: Arc<RequestForwarder>,
    pub(crate) client_info: Arc<ClientConnectionState>,
    pub(crate) shutdown: CancellationToken,
}
