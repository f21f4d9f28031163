//! The dataplane of a simulated node, which gives the host's nftables up to a real cluster.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy::{Dataplane, Nftables, Result, Ruleset, SyncStats, Userspace, UserspaceConfig};

use crate::host::neighbors::Neighbors;

/// Uses nftables until a cluster with real containers replaces the rules, and the userspace proxy from then on. All
/// clusters of a network namespace share the table's name, so restoring the rules would break that one's Services.
#[derive(Debug)]
pub(super) struct YieldingDataplane {
    data_dir: PathBuf,
    nftables: Nftables,
    userspace: Userspace,
    has_yielded: AtomicBool,
}

impl YieldingDataplane {
    pub(super) fn new(nftables: Nftables, data_dir: PathBuf) -> Self {
        let userspace = Userspace::new(UserspaceConfig::default());
        Self { data_dir, nftables, userspace, has_yielded: AtomicBool::new(false) }
    }

    fn current(&self) -> &dyn Dataplane {
        if self.has_yielded.load(Ordering::Relaxed) { &self.userspace } else { &self.nftables }
    }
}

#[async_trait]
impl Dataplane for YieldingDataplane {
    async fn prepare(&self, service_cidrs: &[IpNet]) -> Result<()> {
        self.current().prepare(service_cidrs).await
    }

    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        self.current().apply(ruleset).await
    }

    fn max_namespace_entries(&self) -> usize {
        self.current().max_namespace_entries()
    }

    async fn modified(&self) {
        self.current().modified().await;

        if let Some(other) = Neighbors::find(&self.data_dir).real_cluster() {
            tracing::info!("{} runs real containers, so it gets the host's nftables rules", other.display());
            self.has_yielded.store(true, Ordering::Relaxed);
        }
    }

    async fn cleanup(&self) -> Result<()> {
        self.current().cleanup().await
    }
}
