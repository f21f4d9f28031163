//! Selects the embedded runtime's pod network: the built-in network or CNI plugins.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_node::adapter::cni::{CniConfig, CniNetwork};
use kube_node::network::RoutedNetwork;
use kube_node::seam::NetworkPlugin;
use serde::{Deserialize, Serialize};

use super::pod_network;
use crate::{host, json_file};

/// The file in the data directory that records the flags of the last start, if it used CNI plugins.
const SAVED_FLAGS_FILE: &str = "network/cni.json";
const CNI_CACHE_DIR: &str = "network/cni";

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
}

impl CniFlags {
    /// Whether CNI plugins are used instead of the built-in network.
    pub fn is_on(&self) -> bool {
        self.cni == Some(true)
    }

    /// Returns these flags, with unset ones taken from `earlier`. `--cni=false` discards `earlier`.
    #[doc(hidden)]
    pub fn or(&self, earlier: Self) -> Self {
        let earlier = if self.cni == Some(false) { Self::default() } else { earlier };
        Self {
            cni: self.cni.or(earlier.cni),
            cni_conf_dir: self.cni_conf_dir.clone().or(earlier.cni_conf_dir),
            cni_bin_dir: if self.cni_bin_dir.is_empty() {
                earlier.cni_bin_dir
            } else {
                self.cni_bin_dir.clone()
            },
            cni_timeout: self.cni_timeout.or(earlier.cni_timeout),
        }
    }

    /// Rejects CNI settings that are given without `--cni`.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), Failure> {
        if self.is_on() { Ok(()) } else { self.reject_settings("need --cni") }
    }

    /// Rejects CNI settings when this process will not run any plugins.
    pub(crate) fn reject_settings(&self, reason: &str) -> Result<(), Failure> {
        match *self == (Self { cni: self.cni, ..Self::default() }) {
            true => Ok(()),
            false => Err(format!("--cni-conf-dir, --cni-bin-dir and --cni-timeout {reason}").into()),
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
        const REMEDY: &str = "or remove them first: `cluster --clean`, or drain the node";
        let plugins = self.plugins(dir)?;
        self.check()?;
        if !self.is_on() {
            if plugins.has_pods().await? {
                return Err(format!("this node has pods on a CNI network: add --cni, {REMEDY}").into());
            }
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

    fn plugins(&self, dir: &Path) -> Result<CniNetwork, Failure> {
        let mut config = CniConfig::new(dir.join(CNI_CACHE_DIR));
        config.conf_dir = self.cni_conf_dir.clone().unwrap_or(config.conf_dir);
        if !self.cni_bin_dir.is_empty() {
            config.bin_dirs.clone_from(&self.cni_bin_dir);
        }
        config.plugin_timeout =
            self.cni_timeout.map_or(config.plugin_timeout, |seconds| Duration::from_secs(seconds.into()));
        Ok(CniNetwork::new(config)?)
    }
}

/// Returns the network that the pods in `dir` are attached to, regardless of the current flags.
pub(super) fn last_used(dir: &Path, cluster_cidrs: &[IpNet]) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    Ok(match json_file::read::<CniFlags>(&dir.join(SAVED_FLAGS_FILE))? {
        Some(flags) => Arc::new(flags.plugins(dir)?),
        None => Arc::new(pod_network(dir, cluster_cidrs)?),
    })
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
