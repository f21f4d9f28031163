//! Node ports in a stock cluster's store, where kube-apiservers allocate them too.

use kube_api_schema::error::Result;
use kube_api_storage::stock::NodePorts;

use super::records::Holder;
use super::share::Share;
use crate::registry::Registry;

impl Registry {
    /// The port, if the share is one and is recorded in the bitmap.
    pub(super) fn in_bitmap(&self, share: Share) -> Option<i64> {
        match share {
            Share::Port(port) if self.pool.has_bitmap => Some(port),
            _ => None,
        }
    }

    pub(super) async fn bitmap(&self) -> Result<NodePorts> {
        NodePorts::read(&*self.store, &self.pool.ports).await
    }

    /// `false`: somebody has it.
    pub(super) async fn set_bit(&self, port: i64) -> Result<bool> {
        NodePorts::set(&*self.store, &self.pool.ports, port, true).await
    }

    /// Releases a port unless the stored Service has it.
    pub(super) async fn clear_bit(&self, port: i64, [namespace, name]: Holder<'_>) -> Result<()> {
        let service = self.lookup("", "services", namespace, name).await?;
        if service.is_none_or(|service| !Share::all_of(&service).contains(&Share::Port(port))) {
            NodePorts::set(&*self.store, &self.pool.ports, port, false).await?;
        }
        Ok(())
    }
}
