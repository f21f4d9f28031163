//! The address and credentials with which a machine joins a cluster.

use std::ffi::OsString;
use std::time::Duration;

use kube_node::internal::{BootstrapToken, KeyHash};

use super::CertificateKey;

/// Identifies the cluster to join. A machine that has already joined can omit all of it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JoinRequest {
    /// The API server's address, as `HOST[:PORT]`.
    pub address: Option<String>,
    /// The bootstrap token.
    pub token: Option<BootstrapToken>,
    /// The hash of the cluster CA's public key.
    pub ca_hash: Option<KeyHash>,
    /// The key that decrypts the cluster's shared keys. If set, the machine joins as a control plane node.
    pub certificate_key: Option<CertificateKey>,
    /// How long to keep trying while the cluster cannot be reached or verified, or does not know the token yet.
    /// Default: zero, for one attempt.
    pub wait: Duration,
    /// The arguments with which the process re-executes itself after joining. Set this if the original
    /// command line exposes the token to every user of the host.
    pub restart_arguments: Option<Vec<OsString>>,
    /// Lets a worker follow the cluster at `address` although it is, or may be, another than the one that it has
    /// joined. The node keeps its volumes, and removes the pods which that cluster does not know.
    pub force: bool,
    /// Runs the checks and prints the steps without changing anything.
    pub dry_run: bool,
}
