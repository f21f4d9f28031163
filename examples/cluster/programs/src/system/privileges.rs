//! The privileges of this process.

/// Whether this process runs as root, as needed to create containers and network rules.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
