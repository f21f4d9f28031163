//! Devices that nobody can prepare any more.
//!
//! A driver says in ResourceSlices what the node has. Without the driver, pods that got such a device would wait here for ever. So the kubelet deletes the node's
//! slices when it starts, and those of a driver that was away for a while; a driver that is there makes its own again.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::{
    Api, Client,
    api::{DeleteParams, ListParams},
};
use tokio::time::Instant;

use super::drivers::Drivers;

/// How long a driver may be away: long enough for another one in its place.
const PATIENCE: Duration = Duration::from_secs(30);
/// The first pause after a failure, which doubles, and the longest.
const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(300);

/// When the slices of drivers are deleted that are away; `None` once that is done.
#[derive(Debug, Default)]
struct Absences(BTreeMap<String, Option<Instant>>);

impl Absences {
    /// The drivers that have been away for too long, and when to look again.
    fn due(&mut self, usable: &BTreeMap<String, bool>, now: Instant) -> (Vec<String>, Option<Instant>) {
        self.0.retain(|name, _| usable.get(name) == Some(&false));
        for (name, _) in usable.iter().filter(|(_, is_there)| !**is_there) {
            self.0.entry(name.clone()).or_insert(Some(now + PATIENCE));
        }
        let due: Vec<_> = self.0.iter().filter(|(_, at)| at.is_some_and(|at| at <= now)).collect();
        let due: Vec<String> = due.into_iter().map(|(name, _)| name.clone()).collect();
        for name in &due {
            self.0.insert(name.clone(), None);
        }
        (due, self.0.values().flatten().min().copied())
    }
}

/// Deletes the slices of a node's drivers that are away. Does not return.
pub(super) async fn keep(client: &Client, node: &str, drivers: &Drivers) {
    let (mut changes, mut absences) = (drivers.changes(), Absences::default());
    delete(client, &format!("spec.nodeName={node}"), || true).await;
    loop {
        let (due, next) = absences.due(&drivers.usable(), Instant::now());
        for name in due {
            let is_away = || drivers.usable().get(&name) != Some(&true);
            delete(client, &format!("spec.nodeName={node},spec.driver={name}"), is_away).await;
            drivers.forget(&name);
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

/// Deletes slices; tries until it has worked, or is not wanted any more.
async fn delete(client: &Client, fields: &str, is_wanted: impl Fn() -> bool) {
    let (slices, which) = (Api::<ResourceSlice>::all(client.clone()), ListParams::default().fields(fields));
    let mut pause = FIRST;
    while is_wanted() {
        match slices.delete_collection(&DeleteParams::default(), &which).await {
            Ok(_) => return,
            // An API server that does not know them has none.
            Err(kube::Error::Api(status)) if status.code == 404 => return,
            Err(error) => tracing::debug!(fields, %error, "failed to delete ResourceSlices"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_driver_may_be_away_for_a_moment_and_its_slices_are_deleted_once() {
        let (mut absences, start) = (Absences::default(), Instant::now());
        let mut check = |seconds, is_there, due: &[&str], next: Option<u64>| {
            let usable = [("a".to_owned(), true), ("b".to_owned(), is_there)].into();
            let at = |seconds| start + Duration::from_secs(seconds);
            let due = due.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(absences.due(&usable, at(seconds)), (due, next.map(at)), "at {seconds}");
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
