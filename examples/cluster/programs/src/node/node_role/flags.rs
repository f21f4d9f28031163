//! The flags of a node's pod network and images.

use std::path::PathBuf;

use clap::Args;

use super::{CniOptions, ImageOptions};
use crate::system::host;

/// The flags that enable CNI plugins for a node's pod network, and locate them.
#[derive(Args, Clone, Debug)]
#[command(about = None, long_about = None)]
pub struct CniFlags {
    /// Use the CNI configuration in --cni-conf-dir instead of the built-in pod network; the node is NotReady until there is one.
    /// `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    cni: Option<bool>,
    /// The directory of CNI configurations [default: /etc/cni/net.d, or what a CRI runtime reports].
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    cni_conf_dir: Option<PathBuf>,
    /// The directories of CNI plugins [default: /opt/cni/bin, or what a CRI runtime reports].
    #[arg(long, value_delimiter = ',', value_parser = host::absolute, value_name = "DIRS")]
    cni_bin_dir: Vec<PathBuf>,
    /// How long the embedded runtime lets one CNI plugin run, in seconds [default: 60].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), value_name = "SECONDS")]
    cni_timeout: Option<u32>,
    /// Attach pods to the built-in network through its CNI plugin, so that Istio, Linkerd or Multus can chain to it.
    /// `=false` reverts this.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    cni_chaining: Option<bool>,
}

impl From<CniFlags> for CniOptions {
    fn from(CniFlags { cni, cni_conf_dir, cni_bin_dir, cni_timeout, cni_chaining }: CniFlags) -> Self {
        Self { cni, cni_conf_dir, cni_bin_dir, cni_timeout, cni_chaining }
    }
}

/// The flags that configure a node's access to image registries.
#[derive(Args, Clone, Debug)]
#[command(about = None, long_about = None)]
pub struct ImageFlags {
    /// Path to a file with registry mirrors, credentials and certificates, in k3s format; changes apply from
    /// the next pull [default: registries.yaml in the data directory].
    #[arg(long, value_parser = host::absolute, value_name = "FILE")]
    private_registry: Option<PathBuf>,
    /// Path to a CredentialProviderConfig file, or a directory of such files, which configures the plugins
    /// that provide registry credentials.
    #[arg(long, requires = "image_credential_provider_bin_dir", value_parser = host::absolute, value_name = "PATH")]
    image_credential_provider_config: Option<PathBuf>,
    /// The directory of the image credential provider plugin binaries.
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    image_credential_provider_bin_dir: Option<PathBuf>,
}

impl From<ImageFlags> for ImageOptions {
    fn from(flags: ImageFlags) -> Self {
        Self {
            private_registry: flags.private_registry,
            image_credential_provider_config: flags.image_credential_provider_config,
            image_credential_provider_bin_dir: flags.image_credential_provider_bin_dir,
        }
    }
}
