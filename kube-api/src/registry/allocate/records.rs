//! Who has a share, as the store knows it. The record of an address is its `IPAddress`; that of a port looks alike and is not served.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::try_join_all;
use jiff::Timestamp;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_schema::object::{meta, text};
use kube_store::{KeyValue, PutRequest, RangeContent, RangeRequest, Revision, StoreExt, Swap};
use serde_json::{Value, json};

use super::ranges::{RANGE_KINDS, usable_ranges};
use super::share::{Share, family};
use crate::registry::Registry;

const ADDRESSES: &str = "/registry/networking.k8s.io/ipaddresses/";
/// No group has such a name, since those of definitions have a dot.
const PORTS: &str = "/registry/ranges/nodeports/";
const MANAGER: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
/// For how many seconds a record may be there before its service is, unless requests may take longer.
const AHEAD: u64 = 60;

/// Namespace and name of a service. Both are empty where several stored services have one share.
pub(super) type Holder<'h> = [&'h str; 2];

pub(super) fn key(share: Share) -> Bytes {
    let folder = if matches!(share, Share::Address(_)) { ADDRESSES } else { PORTS };
    format!("{folder}{}", share.name()).into()
}

/// See the module.
pub(super) struct Record {
    share: Share,
    revision: Revision,
    object: Value,
}

impl Record {
    fn read(found: &KeyValue) -> Option<Self> {
        let object = object::decode(&found.value, found.mod_revision).ok()?;
        Some(Self { share: Share::named(meta(&object, "name"))?, revision: found.mod_revision, object })
    }

    pub(super) fn holder(&self) -> Holder<'_> {
        ["/spec/parentRef/namespace", "/spec/parentRef/name"].map(|field| text(&self.object, field))
    }
}

impl Registry {
    /// Makes the records that stored services lack, deletes those that were left behind, and follows the ranges.
    pub(crate) async fn take_stock(&self) -> Result<()> {
        let services = self.at_hand(("", "services"));
        let (services, addresses, ports) =
            tokio::try_join!(services, self.records(ADDRESSES), self.records(PORTS))?;
        let mut held: BTreeMap<Share, Holder<'_>> = BTreeMap::new();
        for service in &services {
            let holder = [meta(service, "namespace"), meta(service, "name")];
            for share in Share::all_of(service) {
                held.entry(share).and_modify(|several| *several = ["", ""]).or_insert(holder);
            }
        }
        for record in addresses.iter().chain(&ports) {
            if held.remove(&record.share).is_none() && self.is_settled(record) {
                self.erase(record).await?;
            }
        }
        for some in Vec::from_iter(held).chunks(64) {
            try_join_all(some.iter().map(|(share, holder)| self.write_record(*share, *holder))).await?;
        }
        // Nobody begins twice.
        let _ = self.pool.ranges.set(self.fresh_view(RANGE_KINDS, usable_ranges).await?);
        Ok(())
    }

    async fn records(&self, folder: &'static str) -> Result<Vec<Record>> {
        Ok(self.store.list(folder).await?.kvs.iter().filter_map(Record::read).collect())
    }

    pub(super) async fn record(&self, share: Share) -> Result<Option<Record>> {
        Ok(self.store.get(key(share)).await?.as_ref().and_then(Record::read))
    }

    /// The keys of all records of ports.
    pub(super) async fn port_keys(&self) -> Result<BTreeSet<Bytes>> {
        let request = RangeRequest { content: RangeContent::KeysOnly, ..RangeRequest::prefix(PORTS) };
        Ok(self.store.range(request).await?.kvs.into_iter().map(|found| found.key).collect())
    }

    /// Makes a record; `false`: there is one.
    pub(super) async fn write_record(&self, share: Share, [namespace, name]: Holder<'_>) -> Result<bool> {
        if let Some(port) = self.in_bitmap(share) {
            return self.set_bit(port).await;
        }
        let mut record = json!({
            "metadata": {
                "name": share.name(), "uid": self.uid(), "creationTimestamp": self.config.clock.rfc3339(),
                "labels": {MANAGER.0: MANAGER.1},
            },
            "spec": {"parentRef": {"group": "", "resource": "services", "namespace": namespace, "name": name}},
        });
        if let Share::Address(address) = share {
            (record["kind"], record["apiVersion"]) = ("IPAddress".into(), "networking.k8s.io/v1".into());
            record["metadata"]["labels"]["ipaddress.kubernetes.io/ip-family"] = family(address).into();
        }
        let put = PutRequest::new(key(share), object::encode(&record)?);
        Ok(matches!(self.store.put_if(put, 0).await?, Swap::Done(_)))
    }

    /// Whether a server has made a record so long ago that none is about to write its service.
    pub(super) fn is_settled(&self, record: &Record) -> bool {
        let ahead = self.config.request_timeout.as_secs().max(AHEAD);
        let made = meta(&record.object, "creationTimestamp").parse::<Timestamp>().unwrap_or_default();
        let age = u64::try_from(self.config.clock.now().as_second() - made.as_second()).unwrap_or(0);
        age > ahead && record.object["metadata"]["labels"][MANAGER.0] == MANAGER.1
    }

    /// Deletes a record unless its service has the share; answers whether it did.
    pub(super) async fn erase(&self, record: &Record) -> Result<bool> {
        let [namespace, name] = record.holder();
        let service = self.lookup("", "services", namespace, name).await?;
        if service.is_some_and(|service| Share::all_of(&service).contains(&record.share)) {
            return Ok(false);
        }
        Ok(matches!(self.store.delete_if(key(record.share), record.revision).await?, Swap::Done(_)))
    }
}
