//! Finds out whether another controller has given a Service its load balancer address.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client};
use parking_lot::Mutex;

use super::FINALIZER;
use crate::error::Result;
use crate::runner::Key;

/// The field managers of the programs that run this controller. The API server records `unknown` for a request that
/// names no manager.
const OWN_MANAGERS: [&str; 4] = ["cluster", "unknown", "kube-controller-manager", "cloud-controller-manager"];

/// Returns the field manager of a Service's load balancer addresses, unless that is the
/// [`ServiceController`](super::ServiceController).
pub fn foreign_address_manager(service: &ObjectMeta) -> Option<&str> {
    // The controller may be embedded in a program of any name. That program also owns the cleanup finalizer.
    let finalizer = format!("v:{FINALIZER:?}");
    let finalizer_owners = managers_of(service, &["f:metadata", "f:finalizers", &finalizer]);
    managers_of(service, &["f:status", "f:loadBalancer", "f:ingress"])
        .into_iter()
        .find(|name| !OWN_MANAGERS.contains(name) && !finalizer_owners.contains(name))
}

/// Returns the field managers that own the field at `path`, which is in the notation of `fieldsV1`.
fn managers_of<'m>(object: &'m ObjectMeta, path: &[&str]) -> Vec<&'m str> {
    let mut managers = Vec::new();
    for entry in object.managed_fields.iter().flatten() {
        let (Some(manager), Some(fields)) = (&entry.manager, &entry.fields_v1) else { continue };

        let mut field = &fields.0;
        for segment in path {
            field = &field[*segment];
        }
        if !field.is_null() {
            managers.push(manager.as_str());
        }
    }
    managers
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

        if let Some(known) = self.known.lock().get(key)
            && known.uid == service.metadata.uid
            && known.addresses == addresses(service)
        {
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
