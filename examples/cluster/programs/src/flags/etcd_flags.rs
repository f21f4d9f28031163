//! Upstream's `--etcd-*` flags.

use std::path::PathBuf;

use clap::Args;
use jiff::SignedDuration;
use kube_api_values::duration;

use super::defaulted::{Defaulted, DefaultedParser};
use crate::storage::etcd::{DEFAULT_PREFIX, EtcdOptions};

/// The etcd client flags other than the endpoints: TLS, key prefix and compaction.
#[derive(Args, Clone, Debug)]
pub struct EtcdFlags {
    /// The CA that verifies etcd's certificates, PEM [default: the system's CAs].
    #[arg(long, value_name = "FILE")]
    etcd_cafile: Option<PathBuf>,
    /// The client certificate for etcd, PEM.
    #[arg(long, requires = "etcd_keyfile", value_name = "FILE")]
    etcd_certfile: Option<PathBuf>,
    /// The private key for --etcd-certfile.
    #[arg(long, requires = "etcd_certfile", value_name = "FILE")]
    etcd_keyfile: Option<PathBuf>,
    /// The prefix of all keys in etcd, so that several clusters can share one etcd; objects are stored under
    /// PREFIX/registry.
    #[arg(long, default_value = DEFAULT_PREFIX, value_name = "PREFIX")]
    etcd_prefix: String,
    /// The interval between etcd compactions; 0s disables compaction by this server.
    #[arg(long, default_value = "5m", value_parser = DefaultedParser(duration::parse), value_name = "DURATION")]
    etcd_compaction_interval: Defaulted<SignedDuration>,
}

impl From<EtcdFlags> for EtcdOptions {
    fn from(flags: EtcdFlags) -> Self {
        Self {
            ca_file: flags.etcd_cafile,
            cert_file: flags.etcd_certfile,
            key_file: flags.etcd_keyfile,
            prefix: flags.etcd_prefix,
            compaction_interval: flags.etcd_compaction_interval.given(),
        }
    }
}
