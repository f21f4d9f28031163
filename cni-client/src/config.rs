use std::path::PathBuf;
use std::time::Duration;

/// The plugin directories, the result cache and the plugin timeout.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directories searched in order for plugin binaries. Default: `/opt/cni/bin`.
    pub plugin_dirs: Vec<PathBuf>,
    /// The directory for results cached between `ADD` and `DEL`. Default: `/var/lib/cni`. Results are stored
    /// in its `results/` subdirectory, in the format that other CNI runtimes use.
    pub cache_dir: PathBuf,
    /// How long one plugin may run before it is killed. Default: 60 seconds.
    pub plugin_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            plugin_dirs: vec!["/opt/cni/bin".into()],
            cache_dir: "/var/lib/cni".into(),
            plugin_timeout: Duration::from_secs(60),
        }
    }
}
