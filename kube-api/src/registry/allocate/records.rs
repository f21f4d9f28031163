//! Allocation records in the store. The record of a ClusterIP is its `IPAddress` object. A NodePort record
//! has the same shape but is not served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use jiff::Timestamp;
use kube_api_schema::error::Result;
use kube_api_schema::object::{self, meta, text};
use kube_store::{KeyValue, PutRequest, RangeContent, RangeRequest, Revision, StoreExt, Swap};
use serde_json::{Value, json};

use super::allocation::{ServiceIpOrPort, family};
use super::ranges::{RANGE_KINDS, usable_ranges};
use crate::registry::{ABSENT_REVISION, Registry};

const IP_RECORD_PREFIX: &str = "/registry/networking.k8s.io/ipaddresses/";
/// The key prefix of NodePort allocation records. It cannot collide with an API group, because CRD groups
/// contain a dot.
const PORT_RECORD_PREFIX: &str = "/registry/ranges/nodeports/";

/// The label that tells the allocator's records from `IPAddress` objects that users have created.
const MANAGED_BY_LABEL: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR_NAME: &str = "ipallocator.k8s.io";

/// The time, in seconds, for which an allocation record may exist before its Service does. A longer request
/// timeout overrides it.
const RECORD_GRACE_SECS: u64 = 60;
/// The number of missing records that the repair creates concurrently.
const REPAIR_CONCURRENCY: usize = 64;

/// The Service that holds a ClusterIP or NodePort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OwningService<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
}

impl OwningService<'_> {
    /// The owner of a value that several stored Services use. A record has room for only one owner, so it stores
    /// this as a `parentRef` without a name.
    pub(super) const SEVERAL: Self = Self { namespace: "", name: "" };
}

/// The stored record of one allocated ClusterIP or NodePort.
pub(super) struct AllocationRecord {
    allocation: ServiceIpOrPort,
    revision: Revision,
    object: Value,
}

impl AllocationRecord {
    /// Decodes a record. Returns `None` if it is malformed, or is not named after an IP or a port.
    fn decode(stored: &KeyValue) -> Option<Self> {
        let object = match object::decode(&stored.value, stored.mod_revision) {
            Ok(object) => object,
            Err(error) => {
                tracing::debug!(key = ?stored.key, %error, "skipping an allocation record that cannot be decoded");
                return None;
            }
        };
        let allocation = ServiceIpOrPort::from_record_name(meta(&object, "name"))?;
        Some(Self { allocation, revision: stored.mod_revision, object })
    }

    pub(super) fn owner(&self) -> OwningService<'_> {
        OwningService {
            namespace: text(&self.object, "/spec/parentRef/namespace"),
            name: text(&self.object, "/spec/parentRef/name"),
        }
    }
}

impl Registry {
    /// Creates the missing allocation records of stored Services, deletes leaked records, and starts watching
    /// `ServiceCIDR`s.
    pub(crate) async fn repair_allocations(&self) -> Result<()> {
        let (services, addresses, ports) = tokio::try_join!(
            self.list_synced(("", "services")),
            self.list_allocation_records(IP_RECORD_PREFIX),
            self.list_allocation_records(PORT_RECORD_PREFIX)
        )?;

        // Each record accounts for one value in use. The values that remain afterwards have no record.
        let mut unrecorded = owners_by_allocation(&services);
        for record in addresses.iter().chain(&ports) {
            let is_in_use = unrecorded.remove(&record.allocation).is_some();
            if !is_in_use && self.is_past_grace_period(record) {
                self.delete_unused_record(record).await?;
            }
        }

        let unrecorded: Vec<_> = unrecorded.into_iter().collect();
        for batch in unrecorded.chunks(REPAIR_CONCURRENCY) {
            let creations =
                batch.iter().map(|(allocation, owner)| self.create_allocation_record(*allocation, *owner));
            try_join_all(creations).await?;
        }

        let ranges = self.synced_view(RANGE_KINDS, usable_ranges).await?;
        // The allocation repair runs only once, so the `OnceLock` is still empty.
        let _ = self.pool.ranges.set(ranges);
        Ok(())
    }

    async fn list_allocation_records(&self, prefix: &'static str) -> Result<Vec<AllocationRecord>> {
        let stored = self.store.list(prefix).await?;
        Ok(stored.kvs.iter().filter_map(AllocationRecord::decode).collect())
    }

    pub(super) async fn get_allocation_record(
        &self,
        allocation: ServiceIpOrPort,
    ) -> Result<Option<AllocationRecord>> {
        let stored = self.store.get(record_key(allocation)).await?;
        Ok(stored.as_ref().and_then(AllocationRecord::decode))
    }

    /// Returns the keys of all NodePort records.
    pub(super) async fn port_keys(&self) -> Result<BTreeSet<Bytes>> {
        let request =
            RangeRequest { content: RangeContent::KeysOnly, ..RangeRequest::prefix(PORT_RECORD_PREFIX) };
        let stored = self.store.range(request).await?;
        Ok(stored.kvs.into_iter().map(|kv| kv.key).collect())
    }

    /// Creates an allocation record. Returns `false` if it already exists.
    pub(super) async fn create_allocation_record(
        &self,
        allocation: ServiceIpOrPort,
        owner: OwningService<'_>,
    ) -> Result<bool> {
        if let Some(port) = self.bitmap_port(allocation) {
            return self.allocate_bitmap_port(port).await;
        }

        let mut record = json!({
            "metadata": {
                "name": allocation.name(),
                "uid": self.uid(),
                "creationTimestamp": self.config.clock.rfc3339(),
                "labels": {MANAGED_BY_LABEL: ALLOCATOR_NAME},
            },
            "spec": {
                "parentRef": {
                    "group": "",
                    "resource": "services",
                    "namespace": owner.namespace,
                    "name": owner.name,
                },
            },
        });
        if let ServiceIpOrPort::Address(address) = allocation {
            record["kind"] = "IPAddress".into();
            record["apiVersion"] = "networking.k8s.io/v1".into();
            record["metadata"]["labels"]["ipaddress.kubernetes.io/ip-family"] = family(address).into();
        }

        // The key must be absent, so only one of several concurrent allocations succeeds.
        let put = PutRequest::new(record_key(allocation), object::encode(&record)?);
        let swap = self.store.put_if(put, ABSENT_REVISION).await?;
        Ok(matches!(swap, Swap::Done(_)))
    }

    /// Whether the allocator created the record so long ago that no write of its Service can still be in flight.
    pub(super) fn is_past_grace_period(&self, record: &AllocationRecord) -> bool {
        let grace_secs = self.config.request_timeout.as_secs().max(RECORD_GRACE_SECS);

        // A record without a valid timestamp counts as old, and one from a server whose clock is ahead as new.
        let created = meta(&record.object, "creationTimestamp").parse().unwrap_or(Timestamp::UNIX_EPOCH);
        let age_secs = u64::try_from(self.config.clock.now().as_second() - created.as_second()).unwrap_or(0);

        age_secs > grace_secs && record.object["metadata"]["labels"][MANAGED_BY_LABEL] == ALLOCATOR_NAME
    }

    /// Deletes an allocation record unless its Service still uses the ClusterIP or NodePort. Returns whether
    /// it was deleted.
    pub(super) async fn delete_unused_record(&self, record: &AllocationRecord) -> Result<bool> {
        if self.is_used_by(record.owner(), record.allocation).await? {
            return Ok(false);
        }

        // The revision check spares a record that another Service has taken over since it was read.
        let swap = self.store.delete_if(record_key(record.allocation), record.revision).await?;
        Ok(matches!(swap, Swap::Done(_)))
    }

    /// Whether the Service is in the store and uses this ClusterIP or NodePort.
    pub(super) async fn is_used_by(
        &self,
        owner: OwningService<'_>,
        allocation: ServiceIpOrPort,
    ) -> Result<bool> {
        let service = self.lookup("", "services", owner.namespace, owner.name).await?;
        Ok(service.is_some_and(|service| ServiceIpOrPort::all_in_service(&service).contains(&allocation)))
    }
}

/// Returns the store key of an allocation's record.
pub(super) fn record_key(allocation: ServiceIpOrPort) -> Bytes {
    let prefix = match allocation {
        ServiceIpOrPort::Address(_) => IP_RECORD_PREFIX,
        ServiceIpOrPort::Port(_) => PORT_RECORD_PREFIX,
    };
    format!("{prefix}{}", allocation.name()).into()
}

/// Returns the owner of each ClusterIP and NodePort that these Services use.
fn owners_by_allocation(services: &[Arc<Value>]) -> BTreeMap<ServiceIpOrPort, OwningService<'_>> {
    let mut owners = BTreeMap::new();
    for service in services {
        let owner = OwningService { namespace: meta(service, "namespace"), name: meta(service, "name") };
        for allocation in ServiceIpOrPort::all_in_service(service) {
            owners.entry(allocation).and_modify(|earlier| *earlier = OwningService::SEVERAL).or_insert(owner);
        }
    }
    owners
}
