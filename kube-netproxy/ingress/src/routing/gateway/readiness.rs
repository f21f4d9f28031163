//! Holds back a listener's `Programmed` condition until every replica has confirmed that it serves the listener.
//!
//! The condition then stays true until the listener changes or the Gateway's addresses are all replaced. Asking the
//! replicas all the time would make it flap whenever a node joins or restarts.

use std::net::IpAddr;

use serde_json::json;

use super::input::Replicas;
use super::listener::{ValidatedListener, programmed_message, short_hash};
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

impl Replicas<'_> {
    /// Sets [`ValidatedListener::waiting_for`], and returns the listener if this proxy has to confirm it.
    pub(super) fn check(
        &self,
        gateway: &GatewayApiObject<GatewaySpec>,
        service: Option<&GatewayService>,
        listener: &mut ValidatedListener<'_>,
    ) -> Option<PendingListener> {
        let addresses = service.map(GatewayService::addresses).unwrap_or_default();
        let reason = stored_reason(gateway, listener, &addresses);
        // A replica that lacks the shared port will never serve the listener, so the leader must not wait for it.
        let is_exempt = listener.listener_keys.is_empty() && reason == Some("Pending");
        if !listener.is_servable && !is_exempt {
            return None;
        }

        let dedicated = listener.listener_keys.iter().find(|key| key.gateway.is_some());
        let path = service.zip(dedicated).and_then(|(service, key)| service.path_to(key));
        if dedicated.is_some() && path.is_none() {
            listener.waiting_for = Some("an address and a port".to_owned());
            return None;
        }
        if reason == Some("Programmed") {
            return None;
        }

        let identity =
            json!([listener.spec.name, gateway.metadata.uid, gateway.metadata.generation, addresses]);
        let pending = PendingListener { id: short_hash(&identity), path };
        listener.waiting_for = self.waiting_for(&pending);
        Some(pending)
    }

    fn waiting_for(&self, listener: &PendingListener) -> Option<String> {
        // The shared sockets need no confirmation from this proxy, which installs routes before it writes statuses.
        if listener.path.is_some() && !self.confirmed.contains(&listener.id) {
            return Some("the Gateway's address to lead to the proxy".to_owned());
        }
        self.peers?.first_unconfirmed(&listener.id).map(|node| format!("the proxy on node {node}"))
    }
}

/// Returns the reason of a listener's stored `Programmed` condition, if it is about the same settings and `addresses`.
fn stored_reason<'a>(
    gateway: &'a GatewayApiObject<GatewaySpec>,
    listener: &ValidatedListener<'_>,
    addresses: &[IpAddr],
) -> Option<&'a str> {
    let listed = |field: &str| gateway.status[field].as_array().into_iter().flatten();
    let stored = listed("listeners").find(|stored| stored["name"] == listener.spec.name)?;
    let condition = stored["conditions"].as_array()?.iter().find(|it| it["type"] == "Programmed")?;

    let is_unchanged = condition["observedGeneration"].as_i64() == gateway.metadata.generation
        || condition["message"] == programmed_message(listener);
    // One address is enough, since those of a load balancer on the nodes come and go with the nodes.
    let keeps_address = addresses.is_empty()
        || addresses.iter().any(|ip| listed("addresses").any(|stored| stored["value"] == json!(ip)));
    condition["reason"].as_str().filter(|_| is_unchanged && keeps_address)
}
