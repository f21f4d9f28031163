//! Selects the embedded runtime's pod network: the built-in network or CNI plugins.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_node::adapter::cni::{ChainedNetwork, CniConfig, CniNetwork};
use kube_node::network::RoutedNetwork;
use kube_node::seam::NetworkPlugin;
use serde::{Deserialize, Serialize};

use super::pod_network;
use crate::storage::json_file;
use crate::system::host;

/// The file in the data directory that records the flags of the last start, if it used CNI plugins.
const SAVED_FLAGS_FILE: &str = "network/cni.json";
const CNI_CACHE_DIR: &str = "network/cni";
const NETNS_DIR: &str = "/run/netns";
const REMEDY: &str = "or remove them first: `cluster --clean`, or drain the node";

/// The flags that enable CNI plugins for a node's pod network, and locate them.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct CniFlags {
    /// Use the CNI configuration in --cni-conf-dir instead of the built-in pod network; the node is NotReady until there is one.
    /// `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub cni: Option<bool>,
    /// The directory of CNI configurations [default: /etc/cni/net.d, or what a CRI runtime reports].
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    pub cni_conf_dir: Option<PathBuf>,
    /// The directories of CNI plugins [default: /opt/cni/bin, or what a CRI runtime reports].
    #[arg(long, value_delimiter = ',', value_parser = host::absolute, value_name = "DIRS")]
    pub cni_bin_dir: Vec<PathBuf>,
    /// How long the embedded runtime lets one CNI plugin run, in seconds [default: 60].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), value_name = "SECONDS")]
    pub cni_timeout: Option<u32>,
    /// Attach pods to the built-in network through its CNI plugin, so that Istio, Linkerd or Multus can chain to it.
    /// `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cni_chaining: Option<bool>,
}

impl CniFlags {
    /// Whether CNI plugins are used instead of the built-in network.
    pub fn is_on(&self) -> bool {
        self.cni == Some(true)
    }

    /// Whether pods reach the built-in network through its CNI plugin, beside any others.
    pub fn is_chaining(&self) -> bool {
        self.cni_chaining == Some(true)
    }

    /// Returns these flags, with unset ones taken from `earlier`. Turning off what `earlier` has on discards it.
    #[doc(hidden)]
    pub fn or(&self, earlier: Self) -> Self {
        let is_reverted = if earlier.is_chaining() { self.cni_chaining } else { self.cni } == Some(false);
        let earlier = if is_reverted { Self::default() } else { earlier };
        Self {
            cni: self.cni.or(earlier.cni),
            cni_conf_dir: self.cni_conf_dir.clone().or(earlier.cni_conf_dir),
            cni_bin_dir: if self.cni_bin_dir.is_empty() {
                earlier.cni_bin_dir
            } else {
                self.cni_bin_dir.clone()
            },
            cni_timeout: self.cni_timeout.or(earlier.cni_timeout),
            cni_chaining: self.cni_chaining.or(earlier.cni_chaining),
        }
    }

    /// Rejects CNI settings that are given without `--cni`.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), Failure> {
        match (self.is_on(), self.is_chaining()) {
            (true, true) => {
                Err("--cni replaces the built-in network, and --cni-chaining extends it: choose one".into())
            }
            (false, false) => self.reject_settings("need --cni"),
            _ => Ok(()),
        }
    }

    /// Rejects CNI settings when this process will not run any plugins.
    pub(crate) fn reject_settings(&self, reason: &str) -> Result<(), Failure> {
        let cni_chaining = self.cni_chaining.filter(|is_on| !is_on);
        match *self == (Self { cni: self.cni, cni_chaining, ..Self::default() }) {
            true => Ok(()),
            false => {
                Err(format!("--cni-conf-dir, --cni-bin-dir and the other --cni-* flags {reason}").into())
            }
        }
    }

    /// Selects the pod network for the embedded runtime in `dir`. `built_in` is that directory's built-in network.
    ///
    /// # Errors
    /// Fails if pods are still attached to the previously used pod network, because only that network can
    /// detach them.
    pub async fn choose(
        &self,
        dir: &Path,
        built_in: RoutedNetwork,
    ) -> Result<Arc<dyn NetworkPlugin>, Failure> {
        let plugins = self.checked_plugins(dir).await?;
        if self.is_chaining() {
            return Err("--cni-chaining is for `cluster` and `cluster join`".into());
        }
        if !self.is_on() {
            json_file::remove(&dir.join(SAVED_FLAGS_FILE))?;
            return Ok(Arc::new(built_in));
        }
        if built_in.has_pods().await {
            return Err(format!("this node has pods on the built-in network: omit --cni, {REMEDY}").into());
        }
        if built_in.has_changed_host() {
            built_in.cleanup().await?;
        }
        json_file::write(&dir.join(SAVED_FLAGS_FILE), self)?;
        Ok(Arc::new(plugins))
    }

    /// Like [`choose`](Self::choose), for `--cni-chaining`. The caller installs the plugin of `built_in`.
    #[doc(hidden)]
    pub async fn chain(
        &self,
        dir: &Path,
        built_in: Arc<dyn NetworkPlugin>,
    ) -> Result<ChainedNetwork, Failure> {
        let plugins = self.checked_plugins(dir).await?;
        json_file::write(&dir.join(SAVED_FLAGS_FILE), self)?;
        Ok(ChainedNetwork::new(plugins, built_in))
    }

    /// Fails if pods went through plugins that these flags would no longer run, or run for another network.
    async fn checked_plugins(&self, dir: &Path) -> Result<CniNetwork, Failure> {
        let plugins = CniNetwork::new(self.config(dir))?;
        self.check()?;

        let saved = json_file::read::<Self>(&dir.join(SAVED_FLAGS_FILE)).ok().flatten().unwrap_or_default();
        let (flag, is_kept) = match saved.is_chaining() {
            true => ("--cni-chaining", self.is_chaining()),
            false => ("--cni", self.is_on()),
        };
        if !is_kept && plugins.has_pods().await? {
            return Err(format!("this node has pods on a CNI network: add {flag}, {REMEDY}").into());
        }
        Ok(plugins)
    }

    /// Returns the settings with which the embedded runtime in `dir` runs plugins.
    #[doc(hidden)]
    pub fn config(&self, dir: &Path) -> CniConfig {
        let mut config = CniConfig::new(dir.join(CNI_CACHE_DIR));
        config.conf_dir = self.cni_conf_dir.clone().unwrap_or(config.conf_dir);
        if !self.cni_bin_dir.is_empty() {
            config.bin_dirs.clone_from(&self.cni_bin_dir);
        }
        config.plugin_timeout =
            self.cni_timeout.map_or(config.plugin_timeout, |seconds| Duration::from_secs(seconds.into()));
        config
    }
}

/// Returns the directory in which plugins get the network namespaces of the pods in `dir`, unless that is `dir`.
pub(super) fn netns_dir(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    let flags = json_file::read::<CniFlags>(&dir.join(SAVED_FLAGS_FILE))?;
    Ok(flags.map(|_| NETNS_DIR.into()))
}

/// Returns the network that the pods in `dir` are attached to, regardless of the current flags.
pub(super) fn last_used(
    dir: &Path,
    cluster_cidrs: &[IpNet],
    configure: fn(&mut CniConfig),
) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    let Some(flags) = json_file::read::<CniFlags>(&dir.join(SAVED_FLAGS_FILE))? else {
        return Ok(Arc::new(pod_network(dir, cluster_cidrs)?));
    };

    let mut config = flags.config(dir);
    configure(&mut config);
    Ok(Arc::new(CniNetwork::new(config)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CniTestFlags {
        #[command(flatten)]
        network: CniFlags,
    }

    fn flags(line: &str) -> CniFlags {
        CniTestFlags::parse_from(["cluster"].into_iter().chain(line.split_whitespace())).network
    }

    #[test]
    fn cni_flags_persist_across_restarts_until_cni_is_disabled() {
        let first = flags("--cni --cni-bin-dir /a,/b");
        assert_eq!(
            flags("--cni-timeout 5").or(first.clone()),
            flags("--cni --cni-bin-dir /a,/b --cni-timeout 5")
        );
        assert_eq!(flags("--cni=false").or(first), flags("--cni=false"));

        let chaining = flags("--cni-chaining --cni-bin-dir /a");
        assert_eq!(flags("").or(chaining.clone()), chaining);
        assert_eq!(flags("--cni-chaining=false").or(chaining), flags("--cni-chaining=false"));
    }

    #[tokio::test]
    async fn cni_switch_is_rejected_while_pods_are_attached() {
        let dir = tempfile::tempdir().unwrap();
        let choose_error = async |line| {
            let chosen = flags(line).choose(dir.path(), pod_network(dir.path(), &[]).unwrap()).await;
            chosen.err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert!(choose_error("--cni-conf-dir /c").await.ends_with("need --cni"));
        assert_eq!(choose_error("--cni").await, "");
        assert_eq!(choose_error("").await, "");
        let lease = r#"{"sandbox":"a","ports":[],"gateway":"10.1.0.1"}"#;
        std::fs::write(dir.path().join("network/leases/10.1.0.2"), lease).unwrap();
        assert!(choose_error("--cni").await.starts_with("this node has pods on the built-in network"));
    }
}
