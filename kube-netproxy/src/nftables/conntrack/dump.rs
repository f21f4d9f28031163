//! Dumps the conntrack table and deletes the stale entries.

use std::net::SocketAddr;

use kube_netproxy_netlink::conntrack::Flow;

use super::UDP;
use super::stale::{ChangedFrontends, is_stale};
use crate::netlink::NetfilterSocket;
use crate::nftables::expr::nfproto;
use crate::{Backend, Family};

/// Deletes the stale conntrack entries of `frontends`. Failures are only logged, since the entries also time out.
pub(super) fn delete_stale(socket: &mut NetfilterSocket, frontends: &ChangedFrontends) {
    let backend = |end: SocketAddr| Backend { address: end.ip(), port: end.port() };
    let select = |flow: &Flow| {
        flow.protocol == UDP && is_stale(frontends, &backend(flow.destination), &backend(flow.backend))
    };
    for family in [Family::V4, Family::V6] {
        let affected = frontends.keys().any(|key| key.destination.family() == family);
        if affected && let Err(error) = socket.delete_flows(nfproto(family), select) {
            tracing::warn!(%error, "conntrack cleanup failed");
        }
    }
}
