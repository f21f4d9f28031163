use serde_json::{Value, json};

use crate::cache::{self, Entry, Kept};
use crate::convert::in_version;
use crate::exec::Run;
use crate::{AddResult, Attachment, Config, Error, NetworkList, Result};

/// Runs CNI operations on network configuration lists.
///
/// Operations on one attachment must not overlap. Different attachments may run concurrently; plugins that share state
/// (such as IPAM leases) do their own locking.
#[doc(alias("CNIConfig", "libcni"))]
#[derive(Clone, Debug, Default)]
pub struct Client {
    config: Config,
}

impl Client {
    /// Creates a client that uses the plugin and cache directories of `config`.
    pub fn new(config: Config) -> Self {
        Self { config }
    }

    /// Attaches a container (`ADD`): runs the plugin chain in order, passing each plugin the previous result, and
    /// caches the final result for `CHECK` and `DEL`.
    ///
    /// If a plugin fails, the attachment is rolled back (`DEL` on the whole list) before the error is returned.
    ///
    /// # Errors
    /// Any; see [`Error`].
    #[doc(alias = "AddNetworkList")]
    pub async fn add(&self, network: &NetworkList, attachment: &Attachment) -> Result<AddResult> {
        attachment.validate()?;
        match self.try_add(network, attachment).await {
            Ok(result) => Ok(result),
            Err(error) => {
                if let Err(left) = self.detach(network, attachment, None).await {
                    tracing::warn!(network = network.name, container = attachment.container_id, %left, "failed to roll back a failed CNI ADD");
                }
                Err(error)
            }
        }
    }

    async fn try_add(&self, network: &NetworkList, attachment: &Attachment) -> Result<AddResult> {
        let mut result = None;
        for plugin in &network.plugins {
            let request = plugin.request(network, Some(attachment), result.as_ref());
            let made = self.run(&plugin.kind, "ADD", Some(attachment), &request).await?;
            result = Some(in_version(made, &network.cni_version));
        }
        let result = result.unwrap_or_default();
        let parsed = serde_json::from_value(result.clone()).map_err(|e| Error::Invalid {
            message: format!("the result of network {} is malformed: {e}", network.name),
        })?;
        Entry::of(&self.config, &network.name, attachment).write(network, &result).await?;
        Ok(parsed)
    }

    /// Detaches a container (`DEL`): runs the plugin chain in reverse order with the cached result. It uses the chain
    /// and CNI version of the `ADD`, even if `network` has changed since. Idempotent: repeating it, or detaching what
    /// was never attached, is not an error.
    ///
    /// # Errors
    /// The error of the first plugin that fails. The plugins before it in the list have not run, and `DEL` can be
    /// retried.
    #[doc(alias = "DelNetworkList")]
    pub async fn del(&self, network: &NetworkList, attachment: &Attachment) -> Result<()> {
        attachment.validate()?;
        let entry = Entry::of(&self.config, &network.name, attachment);
        match entry.read().await {
            Some(kept) => {
                let (network, attachment, result) = as_added(&kept, network, attachment);
                self.detach(&network, &attachment, Some(&result)).await?;
            }
            None => self.detach(network, attachment, None).await?,
        }
        entry.remove().await
    }

    async fn detach(
        &self,
        network: &NetworkList,
        attachment: &Attachment,
        previous: Option<&Value>,
    ) -> Result<()> {
        let previous = previous.filter(|_| network.at_least("0.4.0"));
        for plugin in network.plugins.iter().rev() {
            let request = plugin.request(network, Some(attachment), previous);
            self.run(&plugin.kind, "DEL", Some(attachment), &request).await?;
        }
        Ok(())
    }

    /// Runs `CHECK`: asks every plugin whether the attachment is still as `ADD` left it, using the configuration cached
    /// then. Does nothing for lists that disable it and for versions before 0.4.0, which have no `CHECK`.
    ///
    /// # Errors
    /// [`Error::NotAttached`] without a cached result; [`Error::Plugin`] from a plugin that finds a difference.
    pub async fn check(&self, network: &NetworkList, attachment: &Attachment) -> Result<()> {
        attachment.validate()?;
        if network.disable_check {
            return Ok(());
        }
        let Some(kept) = Entry::of(&self.config, &network.name, attachment).read().await else {
            return match network.at_least("0.4.0") {
                false => Ok(()),
                true => Err(Error::NotAttached {
                    network: network.name.clone(),
                    container_id: attachment.container_id.clone(),
                }),
            };
        };
        let (network, attachment, result) = as_added(&kept, network, attachment);
        for plugin in network.plugins.iter().filter(|_| network.at_least("0.4.0")) {
            let request = plugin.request(&network, Some(&attachment), Some(&result));
            self.run(&plugin.kind, "CHECK", Some(&attachment), &request).await?;
        }
        Ok(())
    }

    /// Runs `STATUS`: asks every plugin whether it is ready to serve an `ADD`. Does nothing before version 1.1.0, which
    /// added `STATUS`.
    ///
    /// # Errors
    /// [`Error::Plugin`] from a plugin that is not ready.
    pub async fn status(&self, network: &NetworkList) -> Result<()> {
        for plugin in network.plugins.iter().filter(|_| network.at_least("1.1.0")) {
            self.run(&plugin.kind, "STATUS", None, &plugin.request(network, None, None)).await?;
        }
        Ok(())
    }

    /// Garbage-collects all attachments other than `valid`: detaches those in this client's cache, then sends `GC` to
    /// every plugin to release the rest. The second step needs version 1.1.0, which added `GC`. Does nothing for lists
    /// that disable it.
    ///
    /// # Errors
    /// The first failure; garbage collection continues past it.
    pub async fn gc(&self, network: &NetworkList, valid: &[Attachment]) -> Result<()> {
        if network.disable_gc {
            return Ok(());
        }
        let mut freed = Ok(());
        for kept in cache::all(&self.config, &network.name).await {
            let stale = kept.attachment();
            let is_it = |a: &Attachment| a.container_id == stale.container_id && a.ifname == stale.ifname;
            if !valid.iter().any(is_it) {
                freed = freed.and(self.del(network, &stale).await);
            }
        }
        let keep = |a: &Attachment| json!({"containerID": a.container_id, "ifname": a.ifname});
        let valid = Value::Array(valid.iter().map(keep).collect());
        // The specification's name, and the one that libcni has used before it.
        let names = ["cni.dev/valid-attachments", "cni.dev/attachments"];
        for plugin in network.plugins.iter().filter(|_| network.at_least("1.1.0")) {
            let mut request = plugin.request(network, None, None);
            names.iter().for_each(|name| request[*name] = valid.clone());
            freed = freed.and(self.run(&plugin.kind, "GC", None, &request).await.map(drop));
        }
        freed
    }

    /// Returns the CNI versions that a plugin supports (`VERSION`).
    ///
    /// # Errors
    /// [`Error::PluginMissing`] or [`Error::PluginBroken`].
    pub async fn version(&self, plugin: &str) -> Result<Vec<String>> {
        let answer = self.run(plugin, "VERSION", None, &json!({"cniVersion": "1.0.0"})).await?;
        let supported =
            answer.get("supportedVersions").and_then(Value::as_array).cloned().unwrap_or_default();
        Ok(supported.iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    async fn run(
        &self,
        plugin: &str,
        command: &'static str,
        attachment: Option<&Attachment>,
        request: &Value,
    ) -> Result<Value> {
        Run { config: &self.config, plugin, command, attachment }.call(request).await
    }
}

/// Network, attachment and result as they were when the container was attached. The namespace is the one of now, since it may have gone.
fn as_added(kept: &Kept, network: &NetworkList, attachment: &Attachment) -> (NetworkList, Attachment, Value) {
    let network = kept.network().unwrap_or_else(|| network.clone());
    let result = in_version(kept.result.clone(), &network.cni_version);
    (network, kept.restored(attachment), result)
}
