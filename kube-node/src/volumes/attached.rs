//! Waits until a volume is attached to this node, and will stay so.
//!
//! Who detaches volumes takes the name out of `volumesAttached` first, and only where `volumesInUse` does not have it. So one that both name in
//! one version of the Node, told after the node began to use the volume, is nobody else's to take.

use std::{collections::BTreeSet, time::Duration};

use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::revision_of;
use tokio::{sync::watch, time::timeout};

use crate::{Error, Result};

/// How long a pod waits at a time; the next attempt is its worker's.
const PATIENCE: Duration = Duration::from_secs(20);

/// What is known of the volumes that are attached here.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attached {
    /// How often somebody has begun to use a volume.
    begun: watch::Sender<u64>,
    known: watch::Sender<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// How many of those beginnings the node's status takes into account.
    told: u64,
    version: u64,
    volumes: BTreeSet<String>,
}

impl Attached {
    /// Those who want to know at once that somebody begins to use a volume; the number is for [`tell`](Self::tell).
    pub(crate) fn begun(&self) -> watch::Receiver<u64> {
        self.begun.subscribe()
    }

    /// The node's status says what was in use at the time of that number.
    pub(crate) fn tell(&self, begun: u64) {
        self.known.send_if_modified(|known| {
            let before = known.told;
            known.told = begun.max(before);
            begun > before
        });
    }

    /// Takes in a version of the Node.
    pub(crate) fn hear(&self, node: &Node) {
        let (version, status) = (revision_of(node), node.status.as_ref());
        self.known.send_if_modified(|known| {
            let is_new = version > known.version;
            if is_new {
                let volumes = status.into_iter().flat_map(|status| status.volumes_attached.iter().flatten());
                known.volumes = volumes.map(|volume| volume.name.clone()).collect();
                known.version = version;
            }
            is_new
        });
    }

    /// Has the node's status say at once which volumes are in use.
    pub(super) fn changed(&self) {
        self.begun.send_modify(|begun| *begun += 1);
    }

    /// Waits until a volume that is in use from now on is attached.
    pub(super) async fn wait(&self, volume: &str) -> Result<()> {
        let mut known = self.known.subscribe();
        self.changed();
        let begun = *self.begun.borrow();
        let is_there = known.wait_for(|known| known.told >= begun && known.volumes.contains(volume));
        match timeout(PATIENCE, is_there).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::Failed("volume not attached according to node status".to_owned())),
        }
    }
}
