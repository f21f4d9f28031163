//! `SINGLE_NODE_SINGLE_WRITER`: such a volume is published at one path at a time.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Status;

use super::messages::{self as m, Empty};
use super::node;
use super::server::Answer;
use crate::seam::StoragePlugin;

const SINGLE_NODE_SINGLE_WRITER: i32 = 6;

/// The target paths of such volumes, by ID. A restart forgets them; the kubelet enforces `ReadWriteOncePod` from its disk.
#[derive(Clone, Default)]
pub(super) struct Exclusive(Arc<Mutex<HashMap<String, String>>>);

impl Exclusive {
    pub(super) async fn publish(&self, plugin: &dyn StoragePlugin, asked: m::Publish) -> Answer<Empty> {
        let mode = asked.capability.as_ref().and_then(|capability| capability.access_mode.as_ref());
        if mode.is_none_or(|mode| mode.value != SINGLE_NODE_SINGLE_WRITER) {
            return node::publish(plugin, asked).await;
        }
        let (id, target) = (asked.volume_id.clone(), asked.target_path.clone());
        let is_first = self.take(&id, &target)?;
        let published = node::publish(plugin, asked).await;
        if published.is_err() && is_first {
            self.release(&id, &target);
        }
        published
    }

    pub(super) async fn unpublish(&self, plugin: &dyn StoragePlugin, asked: m::VolumeAt) -> Answer<Empty> {
        let (id, target) = (asked.volume_id.clone(), asked.path.clone());
        node::unpublish(plugin, asked).await.inspect(|_| self.release(&id, &target))
    }

    fn take(&self, id: &str, target: &str) -> Answer<bool> {
        let mut all = self.0.lock();
        match all.get(id) {
            Some(other) if other != target => {
                Err(Status::failed_precondition(format!("volume {id} is already published at {other}")))
            }
            _ => Ok(all.insert(id.to_owned(), target.to_owned()).is_none()),
        }
    }

    fn release(&self, id: &str, target: &str) {
        self.0.lock().retain(|known, path| known != id || path != target);
    }
}
