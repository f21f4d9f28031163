//! Cached attachments, and garbage collection.

use serde_json::{Value, json};

use super::Client;
use crate::cache::{self, Entry, Kept};
use crate::{Attachment, Cached, NetworkList, Result};

impl Client {
    /// Lists the cached attachments of all networks. Corrupt entries are skipped.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    #[doc(alias = "GetCachedAttachments")]
    pub async fn cached(&self) -> Result<Vec<Cached>> {
        Ok(cache::all(&self.config, None).await?.iter().filter_map(Kept::cached).collect())
    }

    /// Lists the cached attachments with the container ID and interface name of `attachment`, whatever their network
    /// is called.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    pub async fn cached_for(&self, attachment: &Attachment) -> Result<Vec<Cached>> {
        Ok(cache::all(&self.config, Some(attachment)).await?.iter().filter_map(Kept::cached).collect())
    }

    /// Removes an attachment from the cache without running any plugin: for one whose `DEL` will never succeed.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io).
    pub async fn forget(&self, cached: &Cached) -> Result<()> {
        cached.attachment.validate()?;
        Entry::of(&self.config, &cached.network.name, &cached.attachment).remove().await
    }

    /// Garbage-collects all attachments other than `valid`: detaches those in this client's cache, then
    /// [sends `GC`](Self::gc_plugins) to release the rest. Does nothing for lists that disable it.
    ///
    /// # Errors
    /// The first failure; garbage collection continues past it.
    pub async fn gc(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        if network.disable_gc {
            return Ok(());
        }
        let mut freed = Ok(());
        for kept in cache::all(&self.config, None).await? {
            let stale = kept.attachment();
            let is_it = |a: &Attachment| a.container_id == stale.container_id && a.ifname == stale.ifname;
            if kept.network_name == network.name && !valid.iter().any(is_it) {
                freed = freed.and(self.del(network, &stale).await);
            }
        }
        freed.and(self.gc_plugins(network, valid).await)
    }

    /// Sends `GC` to every plugin, which releases what it holds for attachments other than `valid`. No `ADD` or `DEL`
    /// may run meanwhile. Does nothing for lists that disable it, and before version 1.1.0, which added `GC`.
    ///
    /// # Errors
    /// The first failure; the other plugins still run.
    pub async fn gc_plugins(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        let keep = |a: &Attachment| json!({"containerID": a.container_id, "ifname": a.ifname});
        let (valid, mut freed) = (Value::Array(valid.iter().map(keep).collect()), Ok(()));
        // The specification's name, and the one that libcni has used before it.
        let names = ["cni.dev/valid-attachments", "cni.dev/attachments"];
        for plugin in network.plugins.iter().filter(|_| network.at_least("1.1.0") && !network.disable_gc) {
            let mut request = plugin.request(network, None, None);
            names.iter().for_each(|name| request[*name] = valid.clone());
            freed = freed.and(self.run(&plugin.kind, "GC", None, &request).await.map(drop));
        }
        freed
    }
}
