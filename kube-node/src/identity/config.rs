use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::request::CertificateKind;
use crate::Clock;

/// Configures which node's certificates are managed, and where they are stored.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct IdentityConfig {
    /// The name of the Node object.
    pub node_name: String,
    /// The certificate directory. It is created on demand and is inaccessible to other users.
    pub dir: PathBuf,
    /// The IP addresses to include in the serving certificate, in addition to the node name. Default: none.
    pub ips: Vec<IpAddr>,
    /// How long to wait for a CSR to be approved before submitting a new one. Default: 15 min.
    pub timeout: Duration,
    /// The clock used for certificate expiry and rotation. Default: the system clock.
    pub clock: Clock,
    /// The seed for the jitter of the rotation deadline. Default: 0.
    pub seed: u64,
}

impl IdentityConfig {
    /// Creates a default configuration for this node and certificate directory.
    pub fn new(node_name: impl Into<String>, dir: impl Into<PathBuf>) -> Self {
        Self {
            node_name: node_name.into(),
            dir: dir.into(),
            ips: Vec::new(),
            timeout: Duration::from_secs(15 * 60),
            clock: Clock::system(),
            seed: 0,
        }
    }

    /// Returns the path of the file with the client certificate and key, for use in other components' kubeconfigs.
    pub fn client_file(&self) -> PathBuf {
        self.dir.join(CertificateKind::Client.file_name())
    }
}
