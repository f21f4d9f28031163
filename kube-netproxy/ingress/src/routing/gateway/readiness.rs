//! Holds back a listener's `Programmed` condition until every replica has confirmed that it serves the listener.
//!
//! The condition then stays true until the listener changes or the Gateway's addresses are all replaced. Asking the
//! replicas all the time would make it flap whenever a node joins or restarts.

use std::net::IpAddr;

use kube_api_values::json::items;
use serde_json::json;

use super::input::Replicas;
use super::listener::{ValidatedListener, short_hash};
use super::listener_path::ListenerPath;
use super::service::GatewayService;
use crate::resources::gateway_api::{GatewayApiObject, GatewaySpec};

/// A listener that is not `Programmed` yet.
#[derive(Debug)]
pub(crate) struct PendingListener {
    /// A hash of the listener's name, and of its Gateway's UID, generation and addresses. Replicas of different
    /// releases compare it, so it must not change.
    pub(crate) id: String,
    /// `None` if the listener has no dedicated socket.
    pub(crate) path: Option<ListenerPath>,
}

/// The state of a listener according to its stored `Programmed` condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoredState {
    /// The leader is waiting for the replicas to confirm the listener.
    Pending,
    Programmed,
}

impl Replicas<'_> {
    /// Sets [`ValidatedListener::waiting_for`], and returns the listener if this proxy has to confirm it.
    pub(super) fn check_readiness(
        &self,
        gateway: &GatewayApiObject<GatewaySpec>,
        service: Option<&GatewayService>,
        listener: &mut ValidatedListener<'_>,
    ) -> Option<PendingListener> {
        let addresses = service.map_or_default(GatewayService::addresses);
        let stored = stored_state(gateway, listener, &addresses);

        // A replica that lacks the shared port will never serve the listener. It confirms the listener anyway, so that
        // the leader does not wait for it.
        let is_exempt = listener.listener_keys.is_empty() && stored == Some(StoredState::Pending);
        if !listener.is_servable && !is_exempt {
            return None;
        }

        // There is nothing to confirm before the Service leads to the dedicated socket.
        let mut path = None;
        if let Some(key) = listener.listener_keys.iter().find(|key| key.gateway.is_some()) {
            path = service.and_then(|service| service.path_to(key));
            if path.is_none() {
                listener.waiting_for = Some("an address and a port".to_owned());
                return None;
            }
        }

        if stored == Some(StoredState::Programmed) {
            return None;
        }

        let identity =
            json!([listener.spec.name, gateway.metadata.uid, gateway.metadata.generation, addresses]);
        let pending = PendingListener { id: short_hash(&identity), path };
        listener.waiting_for = self.waiting_for(&pending);
        Some(pending)
    }

    /// Describes the first confirmation that a listener lacks, if any.
    fn waiting_for(&self, listener: &PendingListener) -> Option<String> {
        // The shared sockets need no confirmation from this proxy, which installs routes before it writes statuses.
        if listener.path.is_some() && !self.confirmed.contains(&listener.id) {
            return Some("the Gateway's address to lead to the proxy".to_owned());
        }

        let node = self.peers?.first_unconfirmed(&listener.id)?;
        Some(format!("the proxy on node {node}"))
    }
}

/// Returns a listener's stored state, if that is about the same settings and `addresses`.
fn stored_state(
    gateway: &GatewayApiObject<GatewaySpec>,
    listener: &ValidatedListener<'_>,
    addresses: &[IpAddr],
) -> Option<StoredState> {
    let stored_listeners = items(&gateway.status["listeners"]);
    let stored = stored_listeners.iter().find(|stored| stored["name"] == listener.spec.name)?;
    let condition =
        items(&stored["conditions"]).iter().find(|condition| condition["type"] == "Programmed")?;

    // An edit of another listener raises the generation, but leaves the hash in this one's message as it is.
    let is_unchanged = condition["observedGeneration"].as_i64() == gateway.metadata.generation
        || condition["message"] == listener.programmed_message();

    // One address is enough, since those of a load balancer on the nodes come and go with the nodes.
    let stored_addresses = items(&gateway.status["addresses"]);
    let keeps_address = addresses.is_empty()
        || addresses.iter().any(|ip| stored_addresses.iter().any(|stored| stored["value"] == json!(ip)));

    if !is_unchanged || !keeps_address {
        return None;
    }
    match condition["reason"].as_str()? {
        "Pending" => Some(StoredState::Pending),
        "Programmed" => Some(StoredState::Programmed),
        _ => None,
    }
}
