//! Finds out whether another controller has given a Service its load balancer address.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::{Api, Client};
use parking_lot::Mutex;

use super::FINALIZER;
use crate::error::Result;
use crate::runner::Key;

/// The names under which this controller's programs write.
const OWN_MANAGERS: [&str; 4] = ["cluster", "unknown", "kube-controller-manager", "cloud-controller-manager"];

/// Returns the field manager of a Service's load balancer addresses, unless that is the
/// [`ServiceController`](super::ServiceController). In a program of another name, its finalizer gives it away.
pub fn foreign_address_manager(service: &ObjectMeta) -> Option<&str> {
    let finalizer = format!("v:{FINALIZER:?}");
    let is_own = |name: &str| {
        OWN_MANAGERS.contains(&name)
            || managers_of(service, ["f:metadata", "f:finalizers", &finalizer]).any(|owner| owner == name)
    };
    managers_of(service, ["f:status", "f:loadBalancer", "f:ingress"]).find(|name| !is_own(name))
}

fn managers_of<'m>(object: &'m ObjectMeta, path: [&str; 3]) -> impl Iterator<Item = &'m str> {
    let has_path = move |entry: &&ManagedFieldsEntry| {
        entry.fields_v1.as_ref().is_some_and(|fields| !fields.0[path[0]][path[1]][path[2]].is_null())
    };
    object.managed_fields.iter().flatten().filter(has_path).filter_map(|entry| entry.manager.as_deref())
}

/// Asks the API server once for each new address, because informers drop `managedFields`.
pub(super) struct AddressOwners {
    client: Client,
    known: Mutex<HashMap<Key, KnownOwner>>,
}

struct KnownOwner {
    uid: Option<String>,
    addresses: Vec<LoadBalancerIngress>,
    foreign: Option<String>,
}

impl AddressOwners {
    pub(super) fn new(client: Client) -> Self {
        Self { client, known: Mutex::default() }
    }

    /// Returns the other controller that has written the addresses, if any.
    pub(super) async fn foreign(&self, key: &Key, service: &Service) -> Result<Option<String>> {
        if addresses(service).is_empty() {
            self.forget(key);
            return Ok(None);
        }

        let is_current =
            |known: &&KnownOwner| known.uid == service.metadata.uid && known.addresses == addresses(service);
        if let Some(known) = self.known.lock().get(key).filter(is_current) {
            return Ok(known.foreign.clone());
        }

        let services = Api::<Service>::namespaced(self.client.clone(), &key.namespace);
        let Some(live) = services.get_opt(&key.name).await? else { return Ok(None) };
        let foreign = foreign_address_manager(&live.metadata).map(str::to_owned);

        let known = KnownOwner {
            addresses: addresses(&live).to_vec(),
            uid: live.metadata.uid,
            foreign: foreign.clone(),
        };
        self.known.lock().insert(key.clone(), known);
        Ok(foreign)
    }

    pub(super) fn forget(&self, key: &Key) {
        self.known.lock().remove(key);
    }
}

impl std::fmt::Debug for AddressOwners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AddressOwners").finish_non_exhaustive()
    }
}

fn addresses(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}
