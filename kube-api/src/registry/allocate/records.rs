//! Allocation records in the store. The record of a ClusterIP is its `IPAddress` object. A NodePort record
//! has the same shape but is not served.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::try_join_all;
use jiff::Timestamp;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_schema::object::{meta, text};
use kube_store::{KeyValue, PutRequest, RangeContent, RangeRequest, Revision, StoreExt, Swap};
use serde_json::{Value, json};

use super::allocation::{ServiceIpOrPort, family};
use super::ranges::{RANGE_KINDS, usable_ranges};
use crate::registry::Registry;

const IP_RECORD_PREFIX: &str = "/registry/networking.k8s.io/ipaddresses/";
/// The key prefix of NodePort allocation records. It cannot collide with an API group, because CRD groups
/// contain a dot.
const PORT_RECORD_PREFIX: &str = "/registry/ranges/nodeports/";
const MANAGED_BY_LABEL: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
/// The time, in seconds, for which an allocation record may exist before its Service does. A longer request
/// timeout overrides it.
const RECORD_GRACE_SECS: u64 = 60;

/// The namespace and name of the owning Service. Both are empty if several stored Services use the same value.
pub(super) type OwningService<'h> = [&'h str; 2];

pub(super) fn record_key(allocation: ServiceIpOrPort) -> Bytes {
    let prefix =
        if matches!(allocation, ServiceIpOrPort::Address(_)) { IP_RECORD_PREFIX } else { PORT_RECORD_PREFIX };
    format!("{prefix}{}", allocation.name()).into()
}

/// The stored record of one allocated ClusterIP or NodePort.
pub(super) struct AllocationRecord {
    allocation: ServiceIpOrPort,
    revision: Revision,
    object: Value,
}

impl AllocationRecord {
    fn decode(found: &KeyValue) -> Option<Self> {
        let object = object::decode(&found.value, found.mod_revision).ok()?;
        Some(Self {
            allocation: ServiceIpOrPort::from_record_name(meta(&object, "name"))?,
            revision: found.mod_revision,
            object,
        })
    }

    pub(super) fn owner(&self) -> OwningService<'_> {
        ["/spec/parentRef/namespace", "/spec/parentRef/name"].map(|field| text(&self.object, field))
    }
}

impl Registry {
    /// Creates the missing allocation records of stored Services, deletes leaked records, and starts watching
    /// `ServiceCIDR`s.
    pub(crate) async fn repair_allocations(&self) -> Result<()> {
        let services = self.list_synced(("", "services"));
        let (services, addresses, ports) = tokio::try_join!(
            services,
            self.list_allocation_records(IP_RECORD_PREFIX),
            self.list_allocation_records(PORT_RECORD_PREFIX)
        )?;
        let mut owners: BTreeMap<ServiceIpOrPort, OwningService<'_>> = BTreeMap::new();
        for service in &services {
            let owner = [meta(service, "namespace"), meta(service, "name")];
            for allocation in ServiceIpOrPort::all_in_service(service) {
                owners.entry(allocation).and_modify(|several| *several = ["", ""]).or_insert(owner);
            }
        }
        for record in addresses.iter().chain(&ports) {
            if owners.remove(&record.allocation).is_none() && self.is_past_grace_period(record) {
                self.delete_unused_record(record).await?;
            }
        }
        for batch in Vec::from_iter(owners).chunks(64) {
            try_join_all(
                batch.iter().map(|(allocation, owner)| self.create_allocation_record(*allocation, *owner)),
            )
            .await?;
        }
        // The allocation repair runs only once, so the `OnceLock` is still empty.
        let _ = self.pool.ranges.set(self.synced_view(RANGE_KINDS, usable_ranges).await?);
        Ok(())
    }

    async fn list_allocation_records(&self, prefix: &'static str) -> Result<Vec<AllocationRecord>> {
        Ok(self.store.list(prefix).await?.kvs.iter().filter_map(AllocationRecord::decode).collect())
    }

    pub(super) async fn get_allocation_record(
        &self,
        allocation: ServiceIpOrPort,
    ) -> Result<Option<AllocationRecord>> {
        Ok(self.store.get(record_key(allocation)).await?.as_ref().and_then(AllocationRecord::decode))
    }

    /// Returns the keys of all NodePort records.
    pub(super) async fn port_keys(&self) -> Result<BTreeSet<Bytes>> {
        let request =
            RangeRequest { content: RangeContent::KeysOnly, ..RangeRequest::prefix(PORT_RECORD_PREFIX) };
        Ok(self.store.range(request).await?.kvs.into_iter().map(|found| found.key).collect())
    }

    /// Creates an allocation record. Returns `false` if it already exists.
    pub(super) async fn create_allocation_record(
        &self,
        allocation: ServiceIpOrPort,
        [namespace, name]: OwningService<'_>,
    ) -> Result<bool> {
        if let Some(port) = self.bitmap_port(allocation) {
            return self.allocate_bitmap_port(port).await;
        }
        let mut record = json!({
            "metadata": {
                "name": allocation.name(), "uid": self.uid(), "creationTimestamp": self.config.clock.rfc3339(),
                "labels": {MANAGED_BY_LABEL.0: MANAGED_BY_LABEL.1},
            },
            "spec": {"parentRef": {"group": "", "resource": "services", "namespace": namespace, "name": name}},
        });
        if let ServiceIpOrPort::Address(address) = allocation {
            record["kind"] = "IPAddress".into();
            record["apiVersion"] = "networking.k8s.io/v1".into();
            record["metadata"]["labels"]["ipaddress.kubernetes.io/ip-family"] = family(address).into();
        }
        let put = PutRequest::new(record_key(allocation), object::encode(&record)?);
        Ok(matches!(self.store.put_if(put, 0).await?, Swap::Done(_)))
    }

    /// Whether the allocator created the record so long ago that no write of its Service can still be in flight.
    pub(super) fn is_past_grace_period(&self, record: &AllocationRecord) -> bool {
        let grace_secs = self.config.request_timeout.as_secs().max(RECORD_GRACE_SECS);
        let created = meta(&record.object, "creationTimestamp").parse::<Timestamp>().unwrap_or_default();
        let age = u64::try_from(self.config.clock.now().as_second() - created.as_second()).unwrap_or(0);
        age > grace_secs && record.object["metadata"]["labels"][MANAGED_BY_LABEL.0] == MANAGED_BY_LABEL.1
    }

    /// Deletes an allocation record unless its Service still uses the ClusterIP or NodePort. Returns whether
    /// it was deleted.
    pub(super) async fn delete_unused_record(&self, record: &AllocationRecord) -> Result<bool> {
        let [namespace, name] = record.owner();
        let service = self.lookup("", "services", namespace, name).await?;
        if service
            .is_some_and(|service| ServiceIpOrPort::all_in_service(&service).contains(&record.allocation))
        {
            return Ok(false);
        }
        Ok(matches!(
            self.store.delete_if(record_key(record.allocation), record.revision).await?,
            Swap::Done(_)
        ))
    }
}
