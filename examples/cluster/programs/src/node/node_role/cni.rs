//! Selects the embedded runtime's pod network: the built-in network or CNI plugins.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_node::adapter::cni::{CniConfig, CniNetwork};
use kube_node::internal::ChainedNetwork;
use kube_node::network::RoutedNetwork;
use kube_node::seam::NetworkPlugin;
use serde::{Deserialize, Serialize};

use super::pod_network;
use crate::storage::json_file;

/// The file in the data directory that records the flags of the last start, if it used CNI plugins.
const SAVED_FLAGS_FILE: &str = "network/cni.json";
const CNI_CACHE_DIR: &str = "network/cni";
const NETNS_DIR: &str = "/run/netns";
const REMEDY: &str = "or remove them first: `cluster --clean`, or drain the node";

/// The reason why the CNI flags are refused.
#[derive(Debug, thiserror::Error)]
enum CniFlagError {
    #[error("--cni replaces the built-in network, and --cni-chaining extends it: choose one")]
    BothModes,
    #[error("--cni-conf-dir, --cni-bin-dir and the other --cni-* flags {reason}")]
    UnusedSettings { reason: String },
    #[error("--cni-chaining is for `cluster` and `cluster join`")]
    ChainingUnsupported,
    #[error("this node has pods on the built-in network: omit --cni, {}", REMEDY)]
    PodsOnBuiltInNetwork,
    /// The pods were attached in the mode that `flag` selects.
    #[error("this node has pods on a CNI network: add {flag}, {}", REMEDY)]
    PodsOnCniNetwork { flag: &'static str },
}

/// The options for CNI plugins in a node's pod network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct CniOptions {
    /// Whether the CNI configuration replaces the built-in pod network. The node is NotReady until there is one.
    pub cni: Option<bool>,
    /// The directory of CNI configurations. Default: `/etc/cni/net.d`, or what a CRI runtime reports.
    pub cni_conf_dir: Option<PathBuf>,
    /// The directories of CNI plugins. Default: `/opt/cni/bin`, or what a CRI runtime reports.
    pub cni_bin_dir: Vec<PathBuf>,
    /// How long the embedded runtime lets one CNI plugin run, in seconds. Default: 60.
    pub cni_timeout: Option<u32>,
    /// Whether pods attach to the built-in network through its CNI plugin, so that other plugins can chain to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cni_chaining: Option<bool>,
}

impl CniOptions {
    /// Whether CNI plugins are used instead of the built-in network.
    pub fn is_on(&self) -> bool {
        self.cni == Some(true)
    }

    /// Whether pods reach the built-in network through its CNI plugin, beside any others.
    pub fn is_chaining(&self) -> bool {
        self.cni_chaining == Some(true)
    }

    /// Returns how plugins are used, or `None` for the built-in network alone. [`check`] rejects options that
    /// turn on both modes.
    fn mode(&self) -> Option<CniMode> {
        if self.is_chaining() {
            Some(CniMode::Chaining)
        } else if self.is_on() {
            Some(CniMode::Replacing)
        } else {
            None
        }
    }

    /// Whether the flag of `mode` is given as `false`, as opposed to being left out.
    fn turns_off(&self, mode: CniMode) -> bool {
        match mode {
            CniMode::Replacing => self.cni == Some(false),
            CniMode::Chaining => self.cni_chaining == Some(false),
        }
    }
}

/// How CNI plugins relate to the built-in network.
///
/// [`CniOptions`] keeps a field for each mode's flag instead, because a flag that is left out inherits its value
/// from the last start.
#[derive(Clone, Copy, Default, PartialEq)]
enum CniMode {
    /// The plugins replace the built-in network.
    #[default]
    Replacing,
    /// The plugins are chained to the built-in network's own plugin.
    Chaining,
}

impl CniMode {
    fn flag(self) -> &'static str {
        match self {
            Self::Replacing => "--cni",
            Self::Chaining => "--cni-chaining",
        }
    }
}

/// Returns `options`, with unset ones taken from `earlier`. Turning off what `earlier` has on discards it.
pub fn merge(options: &CniOptions, earlier: CniOptions) -> CniOptions {
    let earlier_mode = earlier.mode().unwrap_or_default();
    let earlier = if options.turns_off(earlier_mode) { CniOptions::default() } else { earlier };

    CniOptions {
        cni: options.cni.or(earlier.cni),
        cni_conf_dir: options.cni_conf_dir.clone().or(earlier.cni_conf_dir),
        cni_bin_dir: if options.cni_bin_dir.is_empty() {
            earlier.cni_bin_dir
        } else {
            options.cni_bin_dir.clone()
        },
        cni_timeout: options.cni_timeout.or(earlier.cni_timeout),
        cni_chaining: options.cni_chaining.or(earlier.cni_chaining),
    }
}

/// Rejects `--cni` together with `--cni-chaining`, and CNI settings that are given without either.
pub fn check(options: &CniOptions) -> Result<(), Failure> {
    if options.is_on() && options.is_chaining() {
        return Err(CniFlagError::BothModes.into());
    }
    if options.mode().is_none() {
        reject_settings(options, "need --cni")?;
    }
    Ok(())
}

/// Rejects CNI settings when this process will not run any plugins.
pub(crate) fn reject_settings(options: &CniOptions, reason: &str) -> Result<(), Failure> {
    let has_plugin_settings =
        options.cni_conf_dir.is_some() || !options.cni_bin_dir.is_empty() || options.cni_timeout.is_some();
    if options.is_chaining() || has_plugin_settings {
        return Err(CniFlagError::UnusedSettings { reason: reason.to_owned() }.into());
    }
    Ok(())
}

/// Selects the pod network for the embedded runtime in `dir`. `built_in` is that directory's built-in network.
///
/// # Errors
/// Fails if pods are still attached to the previously used pod network, because only that network can
/// detach them.
pub async fn choose(
    options: &CniOptions,
    dir: &Path,
    built_in: RoutedNetwork,
) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    let plugins = checked_plugins(options, dir).await?;

    match options.mode() {
        None => {
            json_file::remove(&dir.join(SAVED_FLAGS_FILE))?;
            Ok(Arc::new(built_in))
        }
        Some(CniMode::Replacing) => {
            remove_built_in(&built_in).await?;
            json_file::write(&dir.join(SAVED_FLAGS_FILE), options)?;
            Ok(Arc::new(plugins))
        }
        Some(CniMode::Chaining) => Err(CniFlagError::ChainingUnsupported.into()),
    }
}

/// Undoes the built-in network's changes to the host. Fails if pods are still attached to it.
async fn remove_built_in(built_in: &RoutedNetwork) -> Result<(), Failure> {
    if built_in.has_pods().await {
        return Err(CniFlagError::PodsOnBuiltInNetwork.into());
    }
    if built_in.has_changed_host() {
        built_in.cleanup().await?;
    }
    Ok(())
}

/// Like [`choose`], for `--cni-chaining`. The caller installs the plugin of `built_in`.
pub async fn chain(
    options: &CniOptions,
    dir: &Path,
    built_in: Arc<dyn NetworkPlugin>,
) -> Result<ChainedNetwork, Failure> {
    let plugins = checked_plugins(options, dir).await?;
    json_file::write(&dir.join(SAVED_FLAGS_FILE), options)?;
    Ok(ChainedNetwork::new(plugins, built_in))
}

/// Fails if pods went through plugins that these options would no longer run, or run for another network.
async fn checked_plugins(options: &CniOptions, dir: &Path) -> Result<CniNetwork, Failure> {
    let plugins = CniNetwork::new(config(options, dir))?;
    check(options)?;

    // An unreadable file counts as missing, because this start replaces or removes it.
    let saved_mode = match json_file::read::<CniOptions>(&dir.join(SAVED_FLAGS_FILE)) {
        Ok(Some(saved)) => saved.mode().unwrap_or_default(),
        Ok(None) | Err(_) => CniMode::default(),
    };

    if options.mode() != Some(saved_mode) && plugins.has_pods().await? {
        return Err(CniFlagError::PodsOnCniNetwork { flag: saved_mode.flag() }.into());
    }
    Ok(plugins)
}

/// Returns the settings with which the embedded runtime in `dir` runs plugins.
pub fn config(options: &CniOptions, dir: &Path) -> CniConfig {
    let mut config = CniConfig::new(dir.join(CNI_CACHE_DIR));
    if let Some(conf_dir) = &options.cni_conf_dir {
        config.conf_dir.clone_from(conf_dir);
    }
    if !options.cni_bin_dir.is_empty() {
        config.bin_dirs.clone_from(&options.cni_bin_dir);
    }
    if let Some(seconds) = options.cni_timeout {
        config.plugin_timeout = Duration::from_secs(seconds.into());
    }
    config
}

/// Returns the directory for the pods' network namespaces if CNI plugins are in use. Otherwise they stay in `dir`.
pub(super) fn netns_dir(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    let saved = json_file::read::<CniOptions>(&dir.join(SAVED_FLAGS_FILE))?;
    Ok(saved.map(|_| NETNS_DIR.into()))
}

/// Returns the network that the pods in `dir` are attached to, regardless of the current flags.
pub(super) fn last_used(
    dir: &Path,
    cluster_cidrs: &[IpNet],
    configure: fn(&mut CniConfig),
) -> Result<Arc<dyn NetworkPlugin>, Failure> {
    let Some(saved) = json_file::read::<CniOptions>(&dir.join(SAVED_FLAGS_FILE))? else {
        return Ok(Arc::new(pod_network(dir, cluster_cidrs, None)?));
    };

    let mut config = config(&saved, dir);
    configure(&mut config);
    Ok(Arc::new(CniNetwork::new(config)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::node::node_role::CniFlags;

    #[derive(Parser)]
    struct CniTestFlags {
        #[command(flatten)]
        network: CniFlags,
    }

    fn flags(line: &str) -> CniOptions {
        CniTestFlags::parse_from(["cluster"].into_iter().chain(line.split_whitespace())).network.into()
    }

    #[test]
    fn cni_flags_persist_across_restarts_until_cni_is_disabled() {
        let first = flags("--cni --cni-bin-dir /a,/b");
        assert_eq!(
            merge(&flags("--cni-timeout 5"), first.clone()),
            flags("--cni --cni-bin-dir /a,/b --cni-timeout 5")
        );
        assert_eq!(merge(&flags("--cni=false"), first), flags("--cni=false"));

        let chaining = flags("--cni-chaining --cni-bin-dir /a");
        assert_eq!(merge(&flags(""), chaining.clone()), chaining);
        assert_eq!(merge(&flags("--cni-chaining=false"), chaining), flags("--cni-chaining=false"));
    }

    #[tokio::test]
    async fn cni_switch_is_rejected_while_pods_are_attached() {
        let dir = tempfile::tempdir().unwrap();
        let choose_error = async |line| {
            let chosen = choose(&flags(line), dir.path(), pod_network(dir.path(), &[], None).unwrap()).await;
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
