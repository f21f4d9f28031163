//! Dumps the conntrack table and deletes the stale entries.

use std::net::SocketAddr;

use super::UDP;
use super::stale::{ChangedFrontends, is_stale};
use crate::netlink::NetfilterSocket;
use crate::nftables::expr::nfproto;
use crate::{Backend, Family};

/// Deletes the stale conntrack entries of `frontends`. Failures are only logged, since the entries also time out.
pub(super) fn delete_stale(socket: &mut NetfilterSocket, frontends: &ChangedFrontends) {
    for family in [Family::V4, Family::V6] {
        if !frontends.keys().any(|key| key.destination.family() == family) {
            continue;
        }
        let result = socket.delete_flows(nfproto(family), |flow| {
            flow.protocol == UDP && is_stale(frontends, &backend(flow.destination), &backend(flow.backend))
        });
        if let Err(error) = result {
            tracing::warn!(%error, "failed to delete stale conntrack entries, so UDP clients may keep using removed endpoints");
        }
    }
}

fn backend(address: SocketAddr) -> Backend {
    Backend { address: address.ip(), port: address.port() }
}
