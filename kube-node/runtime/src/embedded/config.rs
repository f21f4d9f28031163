//! The configuration of the embedded runtime.

use std::path::PathBuf;
use std::sync::Arc;

use kube_node_seam::NetworkPlugin;
use kube_node_seam::{Error, Result};
use kube_shared_base::Clock;

/// Configuration for [`EmbeddedRuntime`](super::EmbeddedRuntime).
#[derive(Clone)]
#[non_exhaustive]
pub struct EmbeddedConfig {
    /// The data directory, which holds the images, `layers/`, `sandboxes/` and `run/`. Must
    /// be on a filesystem that overlayfs can use (not itself overlayfs).
    pub data_dir: PathBuf,
    /// The network plugin that sets up pod networking.
    pub network: Arc<dyn NetworkPlugin>,
    /// The binary to run as a pod's shim. It must call [`shim::maybe_run`](crate::shim::maybe_run) first.
    /// Default: `/proc/self/exe`, the current executable, whose shims are forked from one process and share
    /// its memory. Any other binary is executed for each pod.
    pub shim_program: PathBuf,
    /// Arguments to pass before the shim's own arguments. Default: none.
    pub shim_args: Vec<String>,
    /// The maximum length in bytes of a container log line; longer lines are split. Default: 16384, as in
    /// other runtimes.
    pub log_line_bytes: usize,
    /// The directories of Container Device Interface (CDI) spec files. Later directories take precedence.
    /// Default: `/etc/cdi` and `/var/run/cdi`.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// The directory in which each pod's network namespace is mounted too. The network plugin gets that path, or one
    /// in the data directory if this is `None` or the mount fails. Default: `/run/netns`, where Multus, Istio and
    /// Cilium expect it.
    pub netns_dir: Option<PathBuf>,
    /// The wall clock for timestamps.
    pub clock: Clock,
}

impl std::fmt::Debug for EmbeddedConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedConfig")
            .field("data_dir", &self.data_dir)
            .field("shim_program", &self.shim_program)
            .finish_non_exhaustive()
    }
}

impl EmbeddedConfig {
    /// Creates a configuration with default values.
    #[must_use]
    pub fn new(data_dir: PathBuf, network: Arc<dyn NetworkPlugin>) -> Self {
        Self {
            data_dir,
            network,
            shim_program: PathBuf::from(crate::shim::CURRENT_EXE),
            shim_args: Vec::new(),
            log_line_bytes: 16 << 10,
            cdi_spec_dirs: ["/etc/cdi", "/var/run/cdi"].map(PathBuf::from).to_vec(),
            netns_dir: Some(PathBuf::from("/run/netns")),
            clock: Clock::system(),
        }
    }

    /// Validates the configuration, and checks that this process can run containers.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] naming the invalid field, or [`Error::Unavailable`] if not running as root.
    pub fn validate(&self) -> Result<()> {
        // Paths in the data directory go into overlayfs mount options, where colons and commas are separators.
        if !self.data_dir.is_absolute() || self.data_dir.to_string_lossy().contains([':', ',']) {
            return Err(Error::Invalid(format!(
                "data_dir: {} is not an absolute path without colons and commas",
                self.data_dir.display()
            )));
        }
        if self.log_line_bytes == 0 {
            return Err(Error::Invalid("log_line_bytes: must not be 0".to_owned()));
        }
        if !rustix::process::geteuid().is_root() {
            return Err(Error::Unavailable {
                what: "embedded runtime",
                reason: "running containers needs root".to_owned(),
            });
        }
        Ok(())
    }
}
