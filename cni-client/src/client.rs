//! Runs the operations of the CNI specification over the plugin chain of a network.

mod inventory;

use serde_json::{Value, json};

use crate::cache::{CacheFile, CacheRecord};
use crate::convert::convert_result;
use crate::exec::{CniCommand, PluginInvocation, find_plugin};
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
    /// If a plugin fails, the attachment is rolled back (`DEL` on every plugin, past those that fail) before the error is
    /// returned. The configuration is cached before the first plugin runs, so that `DEL` finds it after a failed rollback,
    /// a crash or a dropped future.
    ///
    /// # Errors
    /// Returns an [`Error`] if validation, the result cache or a plugin fails.
    #[doc(alias = "AddNetworkList")]
    pub async fn add(&self, network: &NetworkList, attachment: &Attachment) -> Result<AddResult> {
        attachment.validate()?;
        self.find_plugins(network)?;

        let entry = CacheFile::new(&self.config, &network.name, attachment);
        entry.write(network, None).await?;

        let added = self.try_add(network, attachment, &entry).await;
        if added.is_err()
            && let Err(error) = self.del(network, attachment).await
        {
            tracing::warn!(
                network = network.name,
                container = attachment.container_id,
                %error,
                "failed to roll back a failed CNI ADD, so its resources stay until the next DEL"
            );
        }
        added
    }

    /// Runs `ADD` on the chain and caches the result, without a rollback.
    async fn try_add(
        &self,
        network: &NetworkList,
        attachment: &Attachment,
        entry: &CacheFile,
    ) -> Result<AddResult> {
        let mut result = None;
        let mut parsed = AddResult::default();
        for plugin in &network.plugins {
            let run = PluginInvocation {
                config: &self.config,
                plugin: &plugin.kind,
                command: CniCommand::Add,
                attachment: Some(attachment),
            };
            let output = run.exec(&plugin.request(network, Some(attachment), result.as_ref())).await?;
            if !output.is_object() {
                return Err(run.invalid_output("output is not a JSON object".into()));
            }

            // The next plugin and the cache get the JSON itself, with the fields that `AddResult` lacks.
            let output = convert_result(output, &network.cni_version);
            parsed = serde_json::from_value(output.clone())
                .map_err(|e| run.invalid_output(format!("malformed result: {e}")))?;
            result = Some(output);
        }
        entry.write(network, result).await?;
        Ok(parsed)
    }

    /// Detaches a container (`DEL`): runs the plugin chain in reverse order with the cached result. It uses the chain
    /// and CNI version of the `ADD`, even if `network` has changed since. Idempotent: repeating it, or detaching what
    /// was never attached, is not an error.
    ///
    /// # Errors
    /// Returns the error of the first plugin that fails; `DEL` can be retried. The plugins before it in the
    /// list are skipped, unless the `ADD` never succeeded: a broken plugin must not leak an address that an
    /// earlier one allocated.
    #[doc(alias = "DelNetworkList")]
    pub async fn del(&self, network: &NetworkList, attachment: &Attachment) -> Result<()> {
        attachment.validate()?;
        let entry = CacheFile::new(&self.config, &network.name, attachment);
        match entry.read().await {
            Some(record) => {
                let CachedAdd { network, attachment, result } =
                    CachedAdd::restore(&record, network, attachment);
                match result {
                    Some(result) => self.detach(&network, &attachment, Some(&result)).await?,
                    None => self.roll_back(&network, &attachment).await?,
                }
            }
            None => self.detach(network, attachment, None).await?,
        }
        entry.remove().await
    }

    /// Runs `DEL` on the chain in reverse order, and stops at the first failure.
    async fn detach(
        &self,
        network: &NetworkList,
        attachment: &Attachment,
        previous: Option<&Value>,
    ) -> Result<()> {
        // `DEL` has a `prevResult` only since version 0.4.0.
        let previous = if network.is_version_at_least("0.4.0") { previous } else { None };
        for plugin in network.plugins.iter().rev() {
            let request = plugin.request(network, Some(attachment), previous);
            self.run(&plugin.kind, CniCommand::Del, Some(attachment), &request).await?;
        }
        Ok(())
    }

    /// Runs `DEL` on every plugin, even after a failure, and returns the first error.
    async fn roll_back(&self, network: &NetworkList, attachment: &Attachment) -> Result<()> {
        let mut first_error = None;
        for plugin in network.plugins.iter().rev() {
            let request = plugin.request(network, Some(attachment), None);
            if let Err(error) = self.run(&plugin.kind, CniCommand::Del, Some(attachment), &request).await {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Runs `CHECK`: asks every plugin whether the attachment is still as `ADD` left it, using the
    /// configuration cached by `ADD`. Does nothing for lists that disable it and for versions before 0.4.0,
    /// which have no `CHECK`.
    ///
    /// # Errors
    /// Returns [`Error::NotAttached`] if no `ADD` result is cached, or [`Error::Plugin`] if a plugin finds
    /// that the attachment has changed.
    pub async fn check(&self, network: &NetworkList, attachment: &Attachment) -> Result<()> {
        attachment.validate()?;
        if network.disable_check {
            return Ok(());
        }

        let record = CacheFile::new(&self.config, &network.name, attachment).read().await;
        let Some(record) = record.filter(|record| record.result.is_some()) else {
            if !network.is_version_at_least("0.4.0") {
                return Ok(());
            }
            return Err(Error::NotAttached {
                network: network.name.clone(),
                container_id: attachment.container_id.clone(),
            });
        };

        // The version of the `ADD` decides, which may differ from the current one.
        let CachedAdd { network, attachment, result } = CachedAdd::restore(&record, network, attachment);
        if !network.is_version_at_least("0.4.0") {
            return Ok(());
        }

        for plugin in &network.plugins {
            let request = plugin.request(&network, Some(&attachment), result.as_ref());
            self.run(&plugin.kind, CniCommand::Check, Some(&attachment), &request).await?;
        }
        Ok(())
    }

    /// Runs `STATUS`: asks every plugin whether it is ready to serve an `ADD`. Does nothing before version 1.1.0, which
    /// added `STATUS`.
    ///
    /// # Errors
    /// [`Error::Plugin`] from a plugin that is not ready.
    pub async fn status(&self, network: &NetworkList) -> Result<()> {
        if !network.is_version_at_least("1.1.0") {
            return Ok(());
        }

        for plugin in &network.plugins {
            self.run(&plugin.kind, CniCommand::Status, None, &plugin.request(network, None, None)).await?;
        }
        Ok(())
    }

    /// Checks that every plugin of the list is installed, without running any.
    ///
    /// # Errors
    /// [`Error::PluginMissing`] if a plugin binary is not found.
    pub fn find_plugins(&self, network: &NetworkList) -> Result<()> {
        for plugin in &network.plugins {
            find_plugin(&self.config.plugin_dirs, &plugin.kind)?;
        }
        Ok(())
    }

    /// Returns the CNI versions that a plugin supports (`VERSION`).
    ///
    /// # Errors
    /// [`Error::PluginMissing`] if the binary is not found, or [`Error::PluginBroken`] if its output is invalid.
    pub async fn version(&self, plugin: &str) -> Result<Vec<String>> {
        let output = self.run(plugin, CniCommand::Version, None, &json!({"cniVersion": "1.0.0"})).await?;
        let supported =
            output.get("supportedVersions").and_then(Value::as_array).cloned().unwrap_or_default();
        Ok(supported.iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    async fn run(
        &self,
        plugin: &str,
        command: CniCommand,
        attachment: Option<&Attachment>,
        request: &Value,
    ) -> Result<Value> {
        PluginInvocation { config: &self.config, plugin, command, attachment }.exec(request).await
    }
}

/// The parameters and the result of an earlier `ADD`.
struct CachedAdd {
    network: NetworkList,
    attachment: Attachment,
    /// `None` if the `ADD` never succeeded.
    result: Option<Value>,
}

impl CachedAdd {
    /// Restores an `ADD` from its record. Uses the current network namespace path, since the original namespace
    /// may be gone.
    fn restore(record: &CacheRecord, network: &NetworkList, attachment: &Attachment) -> Self {
        let network = record.network().unwrap_or_else(|| network.clone());
        let result = record.result.clone().map(|result| convert_result(result, &network.cni_version));
        Self { network, attachment: record.restore_args(attachment), result }
    }
}
