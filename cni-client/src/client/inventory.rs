//! Lists cached attachments and garbage-collects stale ones.

use serde_json::{Value, json};

use super::Client;
use crate::cache::{self, CacheFile, CacheRecord};
use crate::exec::CniCommand;
use crate::{Attachment, CachedAttachment, NetworkList, Result};

impl Client {
    /// Lists the cached attachments of all networks. Corrupt entries are skipped.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    #[doc(alias = "GetCachedAttachments")]
    pub async fn cached(&self) -> Result<Vec<CachedAttachment>> {
        let records = cache::list_records(&self.config, None).await?;
        Ok(records.iter().filter_map(CacheRecord::to_cached).collect())
    }

    /// Lists the cached attachments with the container ID and interface name of `attachment`, on any network.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io) if the cache cannot be read.
    pub async fn cached_for(&self, attachment: &Attachment) -> Result<Vec<CachedAttachment>> {
        let records = cache::list_records(&self.config, Some(attachment)).await?;
        Ok(records.iter().filter_map(CacheRecord::to_cached).collect())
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

        let mut first_error = None;
        for record in cache::list_records(&self.config, None).await? {
            let cached = record.attachment();
            let is_valid = valid
                .iter()
                .any(|kept| kept.container_id == cached.container_id && kept.ifname == cached.ifname);
            if record.network_name != network.name || is_valid {
                continue;
            }

            tracing::debug!(
                network = network.name,
                container = cached.container_id,
                "deleting a stale CNI attachment"
            );
            if let Err(error) = self.del(network, &cached).await {
                first_error.get_or_insert(error);
            }
        }

        let collected = self.gc_plugins(network, valid).await;
        first_error.map_or(collected, Err)
    }

    /// Sends `GC` to every plugin, which releases what it holds for attachments other than `valid`. No `ADD` or `DEL`
    /// may run meanwhile. Does nothing for lists that disable it, and before version 1.1.0, which added `GC`.
    ///
    /// # Errors
    /// Returns the first failure; the other plugins still run.
    pub async fn gc_plugins(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        if network.disable_gc || !network.is_version_at_least("1.1.0") {
            return Ok(());
        }

        let valid: Value = valid
            .iter()
            .map(|attachment| json!({"containerID": attachment.container_id, "ifname": attachment.ifname}))
            .collect();

        let mut first_error = None;
        for plugin in &network.plugins {
            // Send the valid attachments under both the specification's key and the older key that libcni used.
            let mut request = plugin.request(network, None, None);
            request["cni.dev/valid-attachments"] = valid.clone();
            request["cni.dev/attachments"] = valid.clone();

            if let Err(error) = self.run(&plugin.kind, CniCommand::Gc, None, &request).await {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}
