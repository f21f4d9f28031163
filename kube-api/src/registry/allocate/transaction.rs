//! Allocates ClusterIPs and NodePorts before a Service write, and releases them afterwards.

use std::collections::BTreeSet;
use std::mem::DropGuard;
use std::pin::Pin;

use bytes::Bytes;
use kube_api_http::user::User;
use kube_api_schema::error::Result;
use serde_json::Value;
use tokio::runtime::Handle;

use super::allocation::ServiceIpOrPort;
use super::families;
use super::records::{OwningService, record_key};
use super::slot::{ServiceIpOrPortField, allocation_slots};
use crate::registry::{ExpectedBodyKind, Registry, ResourceRequestContext};

/// The ClusterIPs and NodePorts allocated for one write, which are released if it fails.
#[derive(Debug)]
pub(crate) struct AllocationTxn<'c> {
    registry: &'c Registry,
    subject: &'c ResourceRequestContext,
    dry_run: bool,
    allocated: BTreeSet<ServiceIpOrPort>,
    /// The keys of the NodePorts in use, which are read once however many ports the Service has.
    used_ports: Option<BTreeSet<Bytes>>,
}

impl Registry {
    /// Allocates the ClusterIPs and NodePorts that a Service needs and does not hold yet.
    pub(crate) async fn allocate<'c>(
        &'c self,
        subject: &'c ResourceRequestContext,
        object: &mut Value,
        old: Option<&Value>,
        dry_run: bool,
    ) -> Result<AllocationTxn<'c>> {
        let mut txn =
            AllocationTxn { registry: self, subject, dry_run, allocated: BTreeSet::new(), used_ports: None };
        if subject.kind.rules.lifecycle().allocates_ips_and_ports
            && subject.subresource.is_empty()
            && let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object())
            && let Err(error) = Box::pin(txn.allocate_unless_cancelled(spec, old)).await
        {
            txn.rollback().await;
            return Err(error);
        }
        Ok(txn)
    }

    /// Releases the ClusterIPs and NodePorts that `old` holds and `new` does not. `new` is `None` after a deletion.
    pub(crate) async fn release(&self, subject: &ResourceRequestContext, old: &Value, new: Option<&Value>) {
        if subject.kind.rules.lifecycle().allocates_ips_and_ports {
            let allocated = &ServiceIpOrPort::all_in_service(old)
                - &new.map(ServiceIpOrPort::all_in_service).unwrap_or_default();
            AllocationTxn { registry: self, subject, dry_run: false, allocated, used_ports: None }
                .rollback()
                .await;
        }
    }
}

impl AllocationTxn<'_> {
    /// Awaits a step before the write, and releases all allocations if the request is cancelled meanwhile, as when
    /// a client gives up on a slow webhook. The write itself is no such step, since it may still take effect.
    pub(crate) async fn rollback_if_cancelled<F: Future>(&self, step: Pin<&mut F>) -> F::Output {
        let rollback = DropGuard::new(self, Self::rollback_in_background);
        let output = step.await;
        DropGuard::dismiss(rollback);
        output
    }

    /// Releases all allocations unless the write succeeded.
    pub(crate) async fn rollback_unless_written<T>(self, written: Result<Option<T>>) -> Result<Option<T>> {
        if !matches!(written, Ok(Some(_))) {
            self.rollback().await;
        }
        written
    }

    /// Releases the allocations that the stored Service does not use. A failed release is repaired when the
    /// value is next requested, or at startup.
    async fn rollback(&self) {
        self.rollback_if_cancelled(std::pin::pin!(self.release_all())).await;
    }

    async fn release_all(&self) {
        for share in self.allocated.iter().filter(|_| !self.dry_run) {
            if let Err(error) = Box::pin(self.release_one(*share)).await {
                tracing::warn!(share = share.name(), %error, "failed to release cluster IP or node port");
            }
        }
    }

    fn rollback_in_background(&self) {
        if !self.allocated.is_empty()
            && let Some(registry) = self.registry.this.upgrade()
            && let Ok(runtime) = Handle::try_current()
        {
            let subject = self.subject.clone();
            let dry_run = self.dry_run;
            let allocated = self.allocated.clone();
            runtime.spawn(async move {
                AllocationTxn {
                    registry: &registry,
                    subject: &subject,
                    dry_run,
                    allocated,
                    used_ports: None,
                }
                .release_all()
                .await;
            });
        }
    }

    async fn release_one(&self, share: ServiceIpOrPort) -> Result<()> {
        if let Some(port) = self.registry.bitmap_port(share) {
            return self.registry.release_bitmap_port(port, self.owner()).await;
        }
        match self
            .registry
            .get_allocation_record(share)
            .await?
            .filter(|record| record.owner() == self.owner())
        {
            Some(record) => self.registry.delete_unused_record(&record).await.map(drop),
            None => Ok(()),
        }
    }

    fn owner(&self) -> OwningService<'_> {
        [&self.subject.namespace, &self.subject.name]
    }

    /// A Service with thousands of ports may outlast its request, and would then leak those that it has taken.
    async fn allocate_unless_cancelled(&mut self, spec: &mut Value, old: Option<&Value>) -> Result<()> {
        let mut txn = DropGuard::new(self, |txn| txn.rollback_in_background());
        let result = txn.allocate_all(spec, old).await;
        DropGuard::dismiss(txn);
        result
    }

    async fn allocate_all(&mut self, spec: &mut Value, old: Option<&Value>) -> Result<()> {
        let subject = self.subject;
        let invalid =
            |errors| ExpectedBodyKind::for_kind(&subject.kind).fail_if_invalid(&subject.name, errors);
        families::init_ip_families(spec, old.map(|old| &old["spec"]), &self.registry.pool.families())
            .or_else(invalid)?;
        let existing = old.map(ServiceIpOrPort::all_in_service).unwrap_or_default();
        for slot in allocation_slots(spec) {
            // Service ports with the same port number and different protocols share one NodePort.
            let share = match slot
                .requested(spec)
                .or_else(|| slot.same_port_allocation(spec).filter(|_| old.is_none()))
            {
                Some(share) if existing.contains(&share) => share,
                Some(share)
                    if self.allocated.contains(&share) && slot != ServiceIpOrPortField::HealthCheck =>
                {
                    share
                }
                Some(share) => match self.allocate_requested(share).await? {
                    Some(reason) => return invalid(vec![slot.unavailable_error(spec, share, &reason)?]),
                    None => share,
                },
                None => self.allocate_next(slot, spec).await?.ok_or_else(|| slot.range_full_error())?,
            };
            slot.assign(spec, share);
        }
        Ok(())
    }

    /// Allocates a ClusterIP or NodePort. Returns `false` if it is already in use.
    async fn try_allocate(&mut self, share: ServiceIpOrPort) -> Result<bool> {
        let is_free = match (self.registry.bitmap_port(share), self.dry_run) {
            (Some(port), true) => self.registry.read_node_port_bitmap().await?.is_free(port),
            (None, true) => self.registry.get_allocation_record(share).await?.is_none(),
            (_, false) => self.registry.create_allocation_record(share, self.owner()).await?,
        };
        Ok(is_free && self.allocated.insert(share))
    }

    /// Allocates an explicitly requested ClusterIP or NodePort. Returns the reason if it is unavailable.
    async fn allocate_requested(&mut self, share: ServiceIpOrPort) -> Result<Option<String>> {
        if let Some(reason) = self.registry.pool.out_of_range_reason(share) {
            return Ok(Some(reason));
        }
        let is_allocated =
            self.try_allocate(share).await? || (!self.dry_run && self.reclaim_leaked(share).await?);
        let what = if matches!(share, ServiceIpOrPort::Address(_)) { "IP" } else { "port" };
        Ok((!is_allocated).then(|| format!("provided {what} is already allocated")))
    }

    /// Reclaims a ClusterIP or NodePort that an interrupted write leaked.
    async fn reclaim_leaked(&mut self, share: ServiceIpOrPort) -> Result<bool> {
        let Some(record) = self.registry.get_allocation_record(share).await? else {
            return self.try_allocate(share).await;
        };
        // API servers that start concurrently create the same Service, so they may reuse its existing allocation.
        if record.owner() == self.owner() && self.subject.user == User::server() {
            return Ok(true);
        }
        let is_leaked = record.owner() != ["", ""] && self.registry.is_past_grace_period(&record);
        Ok(is_leaked
            && self.registry.delete_unused_record(&record).await?
            && self.try_allocate(share).await?)
    }

    async fn allocate_next(
        &mut self,
        slot: ServiceIpOrPortField,
        spec: &Value,
    ) -> Result<Option<ServiceIpOrPort>> {
        let registry = self.registry;
        let ServiceIpOrPortField::Address(at) = slot else {
            if registry.pool.has_bitmap {
                let bitmap = registry.read_node_port_bitmap().await?;
                let is_free = |share: &ServiceIpOrPort| matches!(share, ServiceIpOrPort::Port(port) if bitmap.is_free(*port));
                return self.allocate_first_free(registry.pool.ports().filter(is_free)).await;
            }
            let used = match self.used_ports.take() {
                Some(used) => used,
                None => registry.port_keys().await?,
            };
            let free = registry.pool.ports().filter(|port| !used.contains(&record_key(*port)));
            let found = self.allocate_first_free(free).await;
            self.used_ports = Some(used);
            return found;
        };
        let cache = registry.watch_source(("networking.k8s.io", "ipaddresses")).map(|(cache, _)| cache);
        let is_free = |share: &ServiceIpOrPort| {
            cache.as_ref().is_none_or(|cache| cache.object_len(&record_key(*share)) == 0)
        };
        let family = spec["ipFamilies"][at].as_str().unwrap_or_default();
        let found = self.allocate_first_free(registry.pool.addresses(family.into()).filter(is_free)).await?;
        let (None, Some(cache)) = (found, &cache) else { return Ok(found) };
        // The cache may not yet reflect the release of the last free address.
        cache.wait_fresh().await?;
        self.allocate_first_free(registry.pool.addresses(family.into()).filter(is_free)).await
    }

    async fn allocate_first_free(
        &mut self,
        candidates: impl Iterator<Item = ServiceIpOrPort> + Send,
    ) -> Result<Option<ServiceIpOrPort>> {
        for share in candidates {
            if self.try_allocate(share).await? {
                return Ok(Some(share));
            }
        }
        Ok(None)
    }
}
