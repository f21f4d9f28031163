//! Enforces `SINGLE_NODE_SINGLE_WRITER`: such a volume is published at only one path at a time.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Status;

use super::messages::{self as m, CsiAccessMode, Empty};
use super::node;
use super::server::RpcResult;
use crate::seam::StoragePlugin;

/// The target path of each published single-writer volume, by volume ID. The map is lost on restart; the
/// kubelet enforces `ReadWriteOncePod` from its on-disk state.
#[derive(Clone, Default)]
pub(super) struct SingleWriterVolumes(Arc<Mutex<HashMap<String, String>>>);

impl SingleWriterVolumes {
    pub(super) async fn publish(
        &self,
        plugin: &dyn StoragePlugin,
        request: m::NodePublishVolumeRequest,
    ) -> RpcResult<Empty> {
        let mode = request.capability.as_ref().and_then(|capability| capability.access_mode.as_ref());
        if mode.is_none_or(|mode| mode.value != i32::from(CsiAccessMode::SingleNodeSingleWriter)) {
            return node::publish(plugin, request).await;
        }
        let id = request.volume_id.clone();
        let target = request.target_path.clone();
        let is_first = self.acquire(&id, &target)?;
        let published = node::publish(plugin, request).await;
        if published.is_err() && is_first {
            self.release(&id, &target);
        }
        published
    }

    pub(super) async fn unpublish(
        &self,
        plugin: &dyn StoragePlugin,
        request: m::VolumePathRequest,
    ) -> RpcResult<Empty> {
        let id = request.volume_id.clone();
        let target = request.path.clone();
        let response = node::unpublish(plugin, request).await?;
        self.release(&id, &target);
        Ok(response)
    }

    /// Reserves a volume for `target`. Returns `false` if an earlier call has done so, in which case the volume may
    /// be published there even if this call fails.
    fn acquire(&self, id: &str, target: &str) -> RpcResult<bool> {
        let mut targets = self.0.lock();
        if let Some(other) = targets.get(id)
            && other != target
        {
            return Err(Status::failed_precondition(format!("volume {id} is already published at {other}")));
        }

        let previous = targets.insert(id.to_owned(), target.to_owned());
        Ok(previous.is_none())
    }

    fn release(&self, id: &str, target: &str) {
        self.0.lock().retain(|volume_id, path| volume_id != id || path != target);
    }
}
