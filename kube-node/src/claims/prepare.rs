//! Prepares and unprepares the ResourceClaims of pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use jiff::SignedDuration;
use k8s_openapi::api::{
    core::v1::{Container, Pod},
    resource::v1::ResourceClaim,
};
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::{
    book::{Book, Key},
    checkpoint::{Entry, Nothing},
    drivers::Drivers,
    reference::{self, Device, Reference, references},
    slices,
};
use crate::{Error, Result, plugins::Handler, pod::spec::pod_ref, volumes::Locks};

/// The longest pause after a failure, in seconds; the first one is 2, and they double.
const LONGEST: i64 = 60;

/// What the pods of a node claim.
pub(crate) struct Claims {
    client: Client,
    /// None where no pod is real.
    book: Option<Book>,
    drivers: Arc<Drivers>,
    /// Taken while drivers are asked about a claim.
    turns: Locks<Key>,
    /// How often pods have failed, by uid.
    failures: Mutex<BTreeMap<String, u32>>,
}

impl Claims {
    /// Those in the kubelet's folder; without one, nothing is ever prepared. Fails with `Invalid` when nobody can say what was prepared before.
    pub(crate) fn open(client: Client, root: Option<&Path>) -> Result<Self> {
        let book = root.map(Book::open).transpose()?;
        let (drivers, turns, failures) = Default::default();
        Ok(Self { client, book, drivers, turns, failures })
    }

    /// Who takes drivers.
    pub(crate) fn handler(&self) -> Arc<dyn Handler> {
        Arc::<Drivers>::clone(&self.drivers)
    }

    /// Takes back what drivers have offered that are gone. Does not return.
    pub(crate) async fn keep_slices(&self, node: &str) {
        slices::keep(&self.client, node, &self.drivers).await;
    }

    /// Makes ready what a pod claims. What is ready stays so.
    pub(crate) async fn prepare(&self, pod: &Pod) -> Result<()> {
        let Some(book) = &self.book else { return Ok(()) };
        let prepared = match references(pod) {
            Ok(claims) if claims.is_empty() => return Ok(()),
            Ok(claims) => self.prepare_all(book, pod, &claims).await,
            Err(error) => Err(error),
        };
        let (uid, mut failures) = (pod_ref(pod).uid, self.failures.lock());
        match &prepared {
            Ok(()) => {
                failures.remove(&uid);
            }
            Err(_) => *failures.entry(uid).or_default() += 1,
        }
        prepared
    }

    /// How long a pod waits after it has failed; `None` if it has not.
    pub(crate) fn pause(&self, pod_uid: &str) -> Option<SignedDuration> {
        let failures = self.failures.lock().get(pod_uid).copied()?;
        Some(SignedDuration::from_secs(2_i64.saturating_pow(failures).min(LONGEST)))
    }

    async fn prepare_all(&self, book: &Book, pod: &Pod, claims: &[Reference]) -> Result<()> {
        let _turns = self.turns(claims.iter().map(|claim| claim.key.clone())).await;
        // All of them are looked at before anything is noted: a pod that fails here can go without a driver that may never come.
        let mut wanted = BTreeMap::new();
        for claim in claims {
            wanted.insert(claim.key.clone(), self.check(pod, claim).await?);
        }
        let open = enter(book, &pod_ref(pod).uid, wanted).await?;
        let mut answers = BTreeMap::new();
        for (driver, claims) in by_driver(&open) {
            let answer = self.drivers.get(driver)?.prepare(&claims).await?;
            answers.insert(driver, answer);
        }
        let keys: Vec<Key> = open.iter().map(Entry::key).collect();
        let note = |entry: &mut Entry| {
            for (name, driver) in &mut entry.drivers {
                let answer = answers.get(name.as_str()).and_then(|answer| answer.get(&entry.uid));
                driver.devices = answer.cloned().unwrap_or_default();
            }
            entry.is_prepared = true;
        };
        book.change(|entries| {
            entries.iter_mut().filter(|(key, _)| keys.contains(key)).for_each(|(_, entry)| note(entry));
            Ok(())
        })
        .await
    }

    /// What there is to prepare of a claim, if that can be done.
    async fn check(&self, pod: &Pod, claim: &Reference) -> Result<Entry> {
        let (namespace, name) = &claim.key;
        let api: Api<ResourceClaim> = Api::namespaced(self.client.clone(), namespace);
        let object = api.get(name).await.map_err(|error| {
            let why = match error {
                kube::Error::Api(status) => status.message,
                error => error.to_string(),
            };
            Error::Failed(format!("fetch ResourceClaim {name}: {why}"))
        })?;
        let entry = reference::entry(pod, claim, &object)?;
        entry.drivers.keys().try_for_each(|driver| self.drivers.get(driver).map(|_| ()))?;
        Ok(entry)
    }

    /// Waits until nobody else is busy with these claims. Everybody takes them in the same order.
    async fn turns(&self, claims: impl Iterator<Item = Key>) -> Vec<OwnedMutexGuard<()>> {
        let mut turns = Vec::new();
        for key in claims.collect::<BTreeSet<Key>>() {
            turns.push(self.turns.lock(&key).await);
        }
        turns
    }

    /// Takes back what a pod had, as far as no other pod uses it. All of the pod's containers have ended.
    pub(crate) async fn release(&self, pod_uid: &str) -> Result<()> {
        self.failures.lock().remove(pod_uid);
        let Some(book) = &self.book else { return Ok(()) };
        let is_used = |entry: &&Entry| entry.pods.contains_key(pod_uid);
        let used: Vec<Key> = book.look(|entries| entries.values().filter(is_used).map(Entry::key).collect());
        if used.is_empty() {
            return Ok(());
        }
        let _turns = self.turns(used.into_iter()).await;
        let is_last = |entry: &&Entry| is_used(entry) && entry.pods.len() == 1;
        let last: Vec<Entry> = book.look(|entries| entries.values().filter(is_last).cloned().collect());
        for (driver, claims) in by_driver(&last) {
            self.drivers.get(driver)?.unprepare(&claims).await?;
        }
        book.change(|entries| {
            entries.retain(|_, entry| entry.pods.remove(pod_uid).is_none() || !entry.pods.is_empty());
            Ok(())
        })
        .await
    }

    /// Takes back what pods had that do not exist any more.
    pub(crate) fn retain(self: &Arc<Self>, exists: impl Fn(&str) -> bool) {
        self.failures.lock().retain(|uid, _| exists(uid));
        let Some(book) = &self.book else { return };
        let users = |entries: &super::book::Entries| -> BTreeSet<String> {
            entries.values().flat_map(|entry| entry.pods.keys().cloned()).collect()
        };
        for uid in book.look(users).into_iter().filter(|uid| !exists(uid)) {
            let me = Arc::clone(self);
            tokio::spawn(async move {
                if let Err(error) = me.release(&uid).await {
                    tracing::warn!(pod = uid, %error, "failed to unprepare the ResourceClaims of a deleted pod");
                }
            });
        }
    }

    /// What a container has of each of its claims, for others to see.
    pub(crate) fn look<T>(
        &self,
        pod: &Pod,
        container: &Container,
        view: impl Fn(&str, &str, Vec<Device<'_>>) -> T,
    ) -> Vec<T> {
        let Some(book) = &self.book else { return Vec::new() };
        book.look(|entries| {
            let claims = reference::of_container(pod, container, entries).unwrap_or_default();
            claims.into_iter().map(|(entry, devices)| view(&entry.namespace, &entry.name, devices)).collect()
        })
    }

    /// The CDI devices of a container. `NotFound` if one of its claims was never prepared.
    pub(crate) fn devices(&self, pod: &Pod, container: &Container) -> Result<Vec<String>> {
        let Some(book) = &self.book else { return Ok(Vec::new()) };
        book.look(|entries| {
            let claims = reference::of_container(pod, container, entries)?;
            let devices = claims.into_iter().flat_map(|(_, devices)| devices);
            Ok(devices.flat_map(|(_, device)| device.cdi_devices.iter().cloned()).collect())
        })
    }
}

/// Notes that a pod uses claims; those that are not ready yet.
async fn enter(book: &Book, pod_uid: &str, wanted: BTreeMap<Key, Entry>) -> Result<Vec<Entry>> {
    book.change(|entries| {
        let mut open = Vec::new();
        for (key, entry) in wanted {
            let uid = entry.uid.clone();
            let known = entries.entry(key).or_insert(entry);
            if known.uid != uid {
                return Err(Error::Conflict(format!(
                    "old ResourceClaim with same name {} and different UID {} still exists (previous pod force-deleted?!)",
                    known.name, known.uid
                )));
            }
            known.pods.insert(pod_uid.to_owned(), Nothing {});
            if !known.is_prepared {
                open.push(known.clone());
            }
        }
        Ok(open)
    })
    .await
}

/// The claims that each driver has to do with.
fn by_driver(claims: &[Entry]) -> BTreeMap<&str, Vec<Entry>> {
    let mut drivers = BTreeMap::<&str, Vec<Entry>>::new();
    for claim in claims {
        for driver in claim.drivers.keys() {
            drivers.entry(driver).or_default().push(claim.clone());
        }
    }
    drivers
}
