//! Deletes the ResourceSlices of DRA drivers that are gone.
//!
//! A driver publishes the node's devices in ResourceSlices. Without the driver, pods that are allocated such
//! a device would wait on this node forever. The kubelet therefore deletes the node's slices at startup, and
//! a driver's slices after it has been disconnected for a while. A running driver recreates its own slices.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::{
    Api, Client,
    api::{DeleteParams, ListParams},
};
use tokio::time::Instant;

use super::drivers::DraDriverRegistry;

/// How long a driver may be disconnected before its slices are deleted. Long enough for a replacement
/// instance to start.
const WIPING_DELAY: Duration = Duration::from_secs(30);
/// The initial retry backoff, which doubles up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// The deletion of each disconnected driver's slices, by driver name.
#[derive(Debug, Default)]
struct ResourceSliceDeletionSchedule(BTreeMap<String, Deletion>);

#[derive(Debug, Clone, Copy)]
enum Deletion {
    DueAt(Instant),
    /// The entry stays while the driver is disconnected, so that the deletion is not scheduled again.
    Started,
}

impl Deletion {
    fn deadline(self) -> Option<Instant> {
        match self {
            Self::DueAt(deadline) => Some(deadline),
            Self::Started => None,
        }
    }
}

impl ResourceSliceDeletionSchedule {
    /// Returns the drivers whose slices are due for deletion, and the next deadline.
    fn take_due(
        &mut self,
        connected: &BTreeMap<String, bool>,
        now: Instant,
    ) -> (Vec<String>, Option<Instant>) {
        // A driver that has reconnected gets the full delay again when it next disconnects.
        self.0.retain(|name, _| connected.get(name) == Some(&false));
        for (name, is_connected) in connected {
            if !is_connected {
                self.0.entry(name.clone()).or_insert(Deletion::DueAt(now + WIPING_DELAY));
            }
        }

        let mut due = Vec::new();
        for (name, deletion) in &mut self.0 {
            if deletion.deadline().is_some_and(|at| at <= now) {
                *deletion = Deletion::Started;
                due.push(name.clone());
            }
        }
        let next_deadline = self.0.values().copied().filter_map(Deletion::deadline).min();
        (due, next_deadline)
    }
}

/// Deletes the node's ResourceSlices at startup, then those of each driver that stays disconnected. Never returns.
pub(super) async fn run_cleanup(client: &Client, node: &str, drivers: &DraDriverRegistry) {
    let mut changes = drivers.changes();
    let mut wipes = ResourceSliceDeletionSchedule::default();
    delete_slices(client, &format!("spec.nodeName={node}"), || true).await;
    loop {
        let (due, next) = wipes.take_due(&drivers.connection_states(), Instant::now());
        for name in due {
            let is_disconnected = || drivers.connection_states().get(&name) != Some(&true);
            delete_slices(client, &format!("spec.nodeName={node},spec.driver={name}"), is_disconnected).await;
            drivers.remove_if_empty(&name);
        }
        let next = async {
            match next {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = next => {}
            _changed = changes.changed() => {}
        }
    }
}

/// Deletes the ResourceSlices that match a field selector, retrying until it succeeds or `should_delete`
/// returns false.
async fn delete_slices(client: &Client, fields: &str, should_delete: impl Fn() -> bool) {
    let slices = Api::<ResourceSlice>::all(client.clone());
    let params = ListParams::default().fields(fields);
    let mut backoff = INITIAL_BACKOFF;
    while should_delete() {
        match slices.delete_collection(&DeleteParams::default(), &params).await {
            Ok(_) => return,
            // An API server that does not serve ResourceSlices has none to delete.
            Err(kube::Error::Api(status)) if status.code == 404 => return,
            Err(error) => tracing::debug!(fields, %error, "failed to delete ResourceSlices"),
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn resource_slices_of_disconnected_driver_are_deleted_after_delay() {
        let mut wipes = ResourceSliceDeletionSchedule::default();
        let start = Instant::now();
        let mut check = |seconds, is_connected, due: &[&str], next: Option<u64>| {
            let connected = [("a".to_owned(), true), ("b".to_owned(), is_connected)].into();
            let at = |seconds| start + Duration::from_secs(seconds);
            let due = due.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(wipes.take_due(&connected, at(seconds)), (due, next.map(at)), "at {seconds}");
        };
        check(0, true, &[], None);
        check(1, false, &[], Some(31));
        check(20, true, &[], None);
        check(40, false, &[], Some(70));
        check(50, false, &[], Some(70));
        check(70, false, &["b"], None);
        check(99, false, &[], None);
        check(100, true, &[], None);
        check(101, false, &[], Some(131));
    }
}
