//! Allocates ClusterIPs and NodePorts before a Service write, and releases them afterwards.

use std::collections::BTreeSet;
use std::mem::DropGuard;
use std::pin::{Pin, pin};

use bytes::Bytes;
use kube_api_http::user::User;
use kube_api_schema::error::Result;
use kube_api_storage::cache::WatchCache;
use serde_json::Value;
use tokio::runtime::Handle;

use super::allocation::{ServiceIpOrPort, UnavailableError};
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
    /// Allocates the ClusterIPs and NodePorts that a Service needs and does not hold yet. For any other kind,
    /// the transaction is empty.
    pub(crate) async fn allocate<'c>(
        &'c self,
        subject: &'c ResourceRequestContext,
        object: &mut Value,
        old: Option<&Value>,
        dry_run: bool,
    ) -> Result<AllocationTxn<'c>> {
        let mut txn =
            AllocationTxn { registry: self, subject, dry_run, allocated: BTreeSet::new(), used_ports: None };
        if !subject.kind.rules.lifecycle().allocates_ips_and_ports || !subject.subresource.is_empty() {
            return Ok(txn);
        }
        let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) else { return Ok(txn) };

        let result = Box::pin(txn.allocate_unless_cancelled(spec, old)).await;
        if let Err(error) = result {
            txn.rollback().await;
            return Err(error);
        }
        Ok(txn)
    }

    /// Releases the ClusterIPs and NodePorts that `old` holds and `new` does not. `new` is `None` after a deletion.
    pub(crate) async fn release(&self, subject: &ResourceRequestContext, old: &Value, new: Option<&Value>) {
        if !subject.kind.rules.lifecycle().allocates_ips_and_ports {
            return;
        }

        let allocated = unused_allocations(old, new);
        let txn = AllocationTxn { registry: self, subject, dry_run: false, allocated, used_ports: None };
        txn.rollback().await;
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
        self.rollback_if_cancelled(pin!(self.release_all())).await;
    }

    /// Releases all allocations in a new task, because a destructor cannot wait for the store.
    fn rollback_in_background(&self) {
        if self.allocated.is_empty() {
            return;
        }

        // If the server or its runtime is gone, the repair at the next startup releases them.
        let Some(registry) = self.registry.this.upgrade() else { return };
        let Ok(runtime) = Handle::try_current() else { return };

        let subject = self.subject.clone();
        let dry_run = self.dry_run;
        let allocated = self.allocated.clone();
        runtime.spawn(async move {
            let txn = AllocationTxn {
                registry: &registry,
                subject: &subject,
                dry_run,
                allocated,
                used_ports: None,
            };
            txn.release_all().await;
        });
    }

    async fn release_all(&self) {
        // A dry run has created no records.
        if self.dry_run {
            return;
        }

        for allocation in &self.allocated {
            if let Err(error) = Box::pin(self.release_one(*allocation)).await {
                tracing::warn!(
                    allocation = allocation.name(),
                    %error,
                    "failed to release a cluster IP or node port, so it stays allocated until it is repaired"
                );
            }
        }
    }

    async fn release_one(&self, allocation: ServiceIpOrPort) -> Result<()> {
        if let Some(port) = self.registry.bitmap_port(allocation) {
            return self.registry.release_bitmap_port(port, self.owner()).await;
        }

        let Some(record) = self.registry.get_allocation_record(allocation).await? else { return Ok(()) };
        if record.owner() == self.owner() {
            self.registry.delete_unused_record(&record).await?;
        }
        Ok(())
    }

    fn owner(&self) -> OwningService<'_> {
        OwningService { namespace: &self.subject.namespace, name: &self.subject.name }
    }

    /// Allocates all that a Service needs, and rolls back if the request is cancelled meanwhile. A Service with
    /// thousands of ports may outlast its request, and would then leak those that it has taken.
    async fn allocate_unless_cancelled(&mut self, spec: &mut Value, old: Option<&Value>) -> Result<()> {
        let mut txn = DropGuard::new(self, |txn| txn.rollback_in_background());
        let result = txn.allocate_all(spec, old).await;
        DropGuard::dismiss(txn);
        result
    }

    async fn allocate_all(&mut self, spec: &mut Value, old: Option<&Value>) -> Result<()> {
        // The IP families come first, because they determine how many ClusterIPs the Service needs.
        let subject = self.subject;
        let old_spec = old.map(|old| &old["spec"]);
        families::init_ip_families(spec, old_spec, &self.registry.pool.families()).map_err(|errors| {
            ExpectedBodyKind::for_kind(&subject.kind).invalid_error(&subject.name, errors)
        })?;

        let existing = old.map_or_default(ServiceIpOrPort::all_in_service);
        for slot in allocation_slots(spec) {
            let mut requested = slot.requested(spec);
            if requested.is_none() && old.is_none() {
                // A new Service's ports with the same number and different protocols share one NodePort.
                requested = slot.same_port_allocation(spec);
            }

            let Some(requested) = requested else {
                let next = self.allocate_next(slot, spec).await?.ok_or_else(|| slot.range_full_error())?;
                slot.assign(spec, next);
                continue;
            };

            // Ports may share a NodePort with each other, but not with the health check.
            let is_shared = slot != ServiceIpOrPortField::HealthCheck && self.allocated.contains(&requested);
            if !is_shared && !existing.contains(&requested) {
                self.allocate_requested(slot, spec, requested).await?;
            }
            slot.assign(spec, requested);
        }
        Ok(())
    }

    /// Allocates the ClusterIP or NodePort that a field requests. Fails if it is out of range or in use.
    async fn allocate_requested(
        &mut self,
        slot: ServiceIpOrPortField,
        spec: &Value,
        allocation: ServiceIpOrPort,
    ) -> Result<()> {
        if let Err(reason) = self.registry.pool.check_in_range(allocation) {
            return Err(slot.unavailable_error(self.subject, spec, allocation, &reason));
        }
        if self.try_allocate(allocation).await? {
            return Ok(());
        }

        // Reclaiming deletes a record, which a dry run must not do.
        if !self.dry_run && self.reclaim_leaked(allocation).await? {
            return Ok(());
        }

        let reason = match allocation {
            ServiceIpOrPort::Address(_) => UnavailableError::AddressInUse,
            ServiceIpOrPort::Port(_) => UnavailableError::PortInUse,
        };
        Err(slot.unavailable_error(self.subject, spec, allocation, &reason))
    }

    /// Reclaims a ClusterIP or NodePort that an interrupted write leaked. Returns whether the Service may use it.
    async fn reclaim_leaked(&mut self, allocation: ServiceIpOrPort) -> Result<bool> {
        let Some(record) = self.registry.get_allocation_record(allocation).await? else {
            return self.try_allocate(allocation).await;
        };

        // API servers that start concurrently create the same Service, so they may reuse its existing allocation.
        if record.owner() == self.owner() && self.subject.user == User::server() {
            return Ok(true);
        }

        if record.owner() == OwningService::SEVERAL || !self.registry.is_past_grace_period(&record) {
            return Ok(false);
        }
        let is_deleted = self.registry.delete_unused_record(&record).await?;
        if !is_deleted {
            return Ok(false);
        }

        tracing::debug!(allocation = allocation.name(), "released a leaked cluster IP or node port");
        self.try_allocate(allocation).await
    }

    /// Allocates any free value for a field. Returns `None` if the range is full.
    async fn allocate_next(
        &mut self,
        slot: ServiceIpOrPortField,
        spec: &Value,
    ) -> Result<Option<ServiceIpOrPort>> {
        match slot {
            ServiceIpOrPortField::Address(index) => {
                let family = spec["ipFamilies"][index].as_str().unwrap_or_default();
                self.allocate_next_address(family).await
            }
            ServiceIpOrPortField::Port(_) | ServiceIpOrPortField::HealthCheck => {
                self.allocate_next_port().await
            }
        }
    }

    async fn allocate_next_address(&mut self, family: &str) -> Result<Option<ServiceIpOrPort>> {
        let cache = self.registry.watch_source(("networking.k8s.io", "ipaddresses")).map(|(cache, _)| cache);
        if let Some(address) = self.allocate_uncached_address(family, cache.as_ref()).await? {
            return Ok(Some(address));
        }

        // The cache may not yet reflect the release of the last free address.
        let Some(cache) = &cache else { return Ok(None) };
        cache.wait_fresh().await?;
        self.allocate_uncached_address(family, Some(cache)).await
    }

    /// Allocates an address without a record in the watch cache, which saves a failed write for each one in use.
    async fn allocate_uncached_address(
        &mut self,
        family: &str,
        cache: Option<&WatchCache>,
    ) -> Result<Option<ServiceIpOrPort>> {
        let registry = self.registry;
        let addresses = registry.pool.addresses(family.into());
        let candidates = addresses
            .filter(|address| cache.is_none_or(|cache| cache.object_len(&record_key(*address)) == 0));
        self.allocate_first_free(candidates).await
    }

    async fn allocate_next_port(&mut self) -> Result<Option<ServiceIpOrPort>> {
        let registry = self.registry;
        if registry.pool.has_bitmap {
            let bitmap = registry.read_node_port_bitmap().await?;
            let candidates = registry.pool.ports().filter(|candidate| match candidate {
                ServiceIpOrPort::Port(port) => bitmap.is_free(*port),
                ServiceIpOrPort::Address(_) => false,
            });
            return self.allocate_first_free(candidates).await;
        }

        let used_ports = match self.used_ports.take() {
            Some(used_ports) => used_ports,
            None => registry.port_keys().await?,
        };
        let candidates = registry.pool.ports().filter(|port| !used_ports.contains(&record_key(*port)));
        let result = self.allocate_first_free(candidates).await;
        self.used_ports = Some(used_ports);
        result
    }

    async fn allocate_first_free(
        &mut self,
        candidates: impl Iterator<Item = ServiceIpOrPort> + Send,
    ) -> Result<Option<ServiceIpOrPort>> {
        for candidate in candidates {
            if self.try_allocate(candidate).await? {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    /// Allocates a ClusterIP or NodePort. Returns `false` if it is already in use.
    async fn try_allocate(&mut self, allocation: ServiceIpOrPort) -> Result<bool> {
        let is_free = if !self.dry_run {
            self.registry.create_allocation_record(allocation, self.owner()).await?
        } else if let Some(port) = self.registry.bitmap_port(allocation) {
            self.registry.read_node_port_bitmap().await?.is_free(port)
        } else {
            self.registry.get_allocation_record(allocation).await?.is_none()
        };
        if !is_free {
            return Ok(false);
        }

        // A dry run leaves no records, so only this set keeps it from taking a value twice.
        Ok(self.allocated.insert(allocation))
    }
}

/// Returns the ClusterIPs and NodePorts that the Service `old` holds and `new` does not.
fn unused_allocations(old: &Value, new: Option<&Value>) -> BTreeSet<ServiceIpOrPort> {
    let before = ServiceIpOrPort::all_in_service(old);
    let after = new.map_or_default(ServiceIpOrPort::all_in_service);
    before.difference(&after).copied().collect()
}
