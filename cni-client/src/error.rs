use std::path::PathBuf;
use std::time::Duration;

/// The result of a CNI operation.
pub type Result<T> = std::result::Result<T, Error>;

/// An error from a CNI operation. Variants are grouped by how the caller can react.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration or a parameter is invalid and has to be corrected.
    #[error("{message}")]
    Invalid {
        /// A description of the invalid value and its location.
        message: String,
    },
    /// There is no network configuration: the node's network is not set up yet. Try again later.
    #[error("no network configuration in {dir}")]
    NotConfigured {
        /// The directory that was searched.
        dir: PathBuf,
    },
    /// A plugin of the list is not installed.
    #[error("failed to find plugin {plugin:?} in path {dirs:?}")]
    PluginMissing {
        /// The plugin's `type`, which is the name of its binary.
        plugin: String,
        /// The directories that were searched.
        dirs: Vec<PathBuf>,
    },
    /// A plugin returned an error result (section 5 of the specification).
    #[error("plugin {plugin} failed {command}: {message} (code {code})")]
    Plugin {
        /// The plugin's `type`, which is the name of its binary.
        plugin: String,
        /// The CNI command, such as `ADD`.
        command: &'static str,
        /// The CNI error code; codes from 100 are plugin-specific, and 11 means "try again later".
        code: u32,
        /// The plugin's message and details.
        message: String,
    },
    /// A plugin exited without a well-formed result or error.
    #[error("plugin {plugin} returned no valid result for {command}: {message}")]
    PluginBroken {
        /// The plugin's `type`, which is the name of its binary.
        plugin: String,
        /// The CNI command, such as `ADD`.
        command: &'static str,
        /// The plugin's exit status and output.
        message: String,
    },
    /// A plugin timed out and was killed.
    #[error("plugin {plugin} timed out on {command} after {after:?}")]
    Deadline {
        /// The plugin's `type`, which is the name of its binary.
        plugin: String,
        /// The CNI command, such as `ADD`.
        command: &'static str,
        /// The timeout that was exceeded.
        after: Duration,
    },
    /// `CHECK` without a cached result: the attachment was never added, or already deleted.
    #[error("no cached result for container {container_id} on network {network}")]
    NotAttached {
        /// The network's name.
        network: String,
        /// The container ID.
        container_id: String,
    },
    /// A file or process operation failed.
    #[error("{context}")]
    Io {
        /// A description of the operation that failed.
        context: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

impl Error {
    /// Returns whether retrying the same operation later may succeed.
    pub fn is_retryable(&self) -> bool {
        /// The specification's error code for a transient condition.
        const TRY_AGAIN_LATER: u32 = 11;

        matches!(
            self,
            Self::Deadline { .. } | Self::NotConfigured { .. } | Self::Plugin { code: TRY_AGAIN_LATER, .. }
        )
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid { message: message.into() }
    }

    /// Returns a function for `map_err` that adds `context` to an I/O error.
    pub(crate) fn io(context: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source }
    }
}
