//! NodePort allocation in the bitmap that is shared with upstream kube-apiservers on the same store.

use kube_api_schema::error::Result;
use kube_api_storage::stock::NodePortBitmap;

use super::allocation::ServiceIpOrPort;
use super::records::OwningService;
use crate::registry::Registry;

impl Registry {
    /// Returns the port if the allocation is a NodePort and the bitmap is in use.
    pub(super) fn bitmap_port(&self, allocation: ServiceIpOrPort) -> Option<i64> {
        match allocation {
            ServiceIpOrPort::Port(port) if self.pool.has_bitmap => Some(port),
            _ => None,
        }
    }

    pub(super) async fn read_node_port_bitmap(&self) -> Result<NodePortBitmap> {
        NodePortBitmap::read(&*self.store, &self.pool.ports).await
    }

    /// Marks a NodePort as allocated. Returns `false` if it already was.
    pub(super) async fn allocate_bitmap_port(&self, port: i64) -> Result<bool> {
        NodePortBitmap::set(&*self.store, &self.pool.ports, port, true).await
    }

    /// Releases a NodePort unless the stored Service still uses it.
    pub(super) async fn release_bitmap_port(&self, port: i64, owner: OwningService<'_>) -> Result<()> {
        if !self.is_used_by(owner, ServiceIpOrPort::Port(port)).await? {
            NodePortBitmap::set(&*self.store, &self.pool.ports, port, false).await?;
        }
        Ok(())
    }
}
