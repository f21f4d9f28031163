//! Lists cached attachments and garbage-collects stale ones.

use serde_json::{Value, json};

use super::Client;
use crate::cache::{self, CacheFile, CacheRecord};
use crate::{Attachment, CachedAttachment, NetworkList, Result};

impl Client {
    /// Lists the cached attachments of all networks. Corrupt entries are skipped.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    #[doc(alias = "GetCachedAttachments")]
    pub async fn cached(&self) -> Result<Vec<CachedAttachment>> {
        Ok(cache::list_records(&self.config, None).await?.iter().filter_map(CacheRecord::to_cached).collect())
    }

    /// Lists the cached attachments with the container ID and interface name of `attachment`, on any network.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    pub async fn cached_for(&self, attachment: &Attachment) -> Result<Vec<CachedAttachment>> {
        Ok(cache::list_records(&self.config, Some(attachment))
            .await?
            .iter()
            .filter_map(CacheRecord::to_cached)
            .collect())
    }

    /// Removes an attachment from the cache without running any plugin. Use it when `DEL` can never succeed.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache file cannot be removed.
    pub async fn forget(&self, cached: &CachedAttachment) -> Result<()> {
        cached.attachment.validate()?;
        CacheFile::new(&self.config, &cached.network.name, &cached.attachment).remove().await
    }

    /// Garbage-collects all attachments other than `valid`: detaches those in this client's cache, then
    /// [sends `GC`](Self::gc_plugins) to release the rest. Does nothing for lists that disable it.
    ///
    /// # Errors
    /// Returns the first failure; garbage collection continues past it.
    pub async fn gc(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        if network.disable_gc {
            return Ok(());
        }
        let mut result = Ok(());
        for record in cache::list_records(&self.config, None).await? {
            let stale = record.attachment();
            let is_same = |a: &Attachment| a.container_id == stale.container_id && a.ifname == stale.ifname;
            if record.network_name == network.name && !valid.iter().any(is_same) {
                result = result.and(self.del(network, &stale).await);
            }
        }
        result.and(self.gc_plugins(network, valid).await)
    }

    /// Sends `GC` to every plugin, which releases what it holds for attachments other than `valid`. No `ADD` or `DEL`
    /// may run meanwhile. Does nothing for lists that disable it, and before version 1.1.0, which added `GC`.
    ///
    /// # Errors
    /// Returns the first failure; the other plugins still run.
    pub async fn gc_plugins(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        let keep = |a: &Attachment| json!({"containerID": a.container_id, "ifname": a.ifname});
        let valid = Value::Array(valid.iter().map(keep).collect());
        let mut result = Ok(());
        // Send the valid attachments under both the specification's key and the older key that libcni used.
        let names = ["cni.dev/valid-attachments", "cni.dev/attachments"];
        for plugin in
            network.plugins.iter().filter(|_| network.is_version_at_least("1.1.0") && !network.disable_gc)
        {
            let mut request = plugin.request(network, None, None);
            names.iter().for_each(|name| request[*name] = valid.clone());
            result = result.and(self.run(&plugin.kind, "GC", None, &request).await.map(drop));
        }
        result
    }
}
