//! Waits until a volume is attached to this node and cannot be detached any more.
//!
//! The attach/detach controller first removes a volume from `volumesAttached`, and only if it is not in
//! `volumesInUse`. So a volume is safe to mount once one version of the Node lists it in both, provided that
//! status was reported after the node started using the volume.

use std::{collections::BTreeSet, time::Duration};

use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::revision_of;
use tokio::{sync::watch, time::timeout};

use crate::{Error, Result};

/// How long one mount attempt waits for the attachment. The pod worker retries.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

/// Tracks which volumes are attached to this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct AttachedVolumes {
    /// A generation counter that increases whenever the set of volumes in use changes.
    in_use_generation: watch::Sender<u64>,
    state: watch::Sender<NodeAttachmentState>,
}

#[derive(Debug, Default)]
struct NodeAttachmentState {
    /// The value of the volumes-in-use change counter that the last reported Node status reflects.
    reported_generation: u64,
    /// The resourceVersion of the newest Node seen. Nodes arrive from both the watch and status updates, in any order.
    version: u64,
    /// The names in that Node's `volumesAttached`.
    volumes: BTreeSet<String>,
}

impl AttachedVolumes {
    /// Subscribes to changes of the volumes in use. Pass the received generation to
    /// [`mark_reported`](Self::mark_reported).
    pub(crate) fn subscribe_in_use(&self) -> watch::Receiver<u64> {
        self.in_use_generation.subscribe()
    }

    /// Records that the Node status lists the volumes that were in use when the change counter was at `generation`.
    pub(crate) fn mark_reported(&self, generation: u64) {
        self.state.send_if_modified(|state| {
            let before = state.reported_generation;
            state.reported_generation = generation.max(before);
            generation > before
        });
    }

    /// Updates the attached volumes from a Node, unless its resourceVersion is not newer.
    pub(crate) fn observe_node(&self, node: &Node) {
        let version = revision_of(node);
        let attached = node.status.as_ref().and_then(|status| status.volumes_attached.as_deref());
        self.state.send_if_modified(|state| {
            if version <= state.version {
                return false;
            }
            state.volumes = attached.unwrap_or_default().iter().map(|volume| volume.name.clone()).collect();
            state.version = version;
            true
        });
    }

    /// Triggers an immediate node status update with the volumes in use.
    pub(super) fn notify_in_use_changed(&self) {
        self.in_use_generation.send_modify(|generation| *generation += 1);
    }

    /// Waits until a volume that has just been marked as in use is attached.
    pub(super) async fn wait(&self, volume: &str) -> Result<()> {
        let mut state = self.state.subscribe();
        self.notify_in_use_changed();

        // A status of an earlier generation may lack this volume, so the controller could still detach it.
        let generation = *self.in_use_generation.borrow();
        let attached =
            state.wait_for(|state| state.reported_generation >= generation && state.volumes.contains(volume));
        match timeout(ATTACH_TIMEOUT, attached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::Failed("volume not attached according to node status".to_owned())),
        }
    }
}
