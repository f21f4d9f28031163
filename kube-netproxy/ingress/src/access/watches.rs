//! Secrets with a watch each. Those for basic authentication have no type of their own, so one watch for all would keep every Secret of
//! the cluster in memory; and a proxy on a worker may not read the TLS Secrets that it does not serve.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube_ctrl_informer::{Informer, Key, Source, decode, seed_for};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::users::{Layout, Users};

/// How long routes wait for a new watch. Until it has listed, its Secret counts as missing.
const PATIENCE: Duration = Duration::from_secs(2);

/// See the module.
#[derive(Default)]
pub(crate) struct AuthSecrets(HashMap<Key, Watch>);

/// Users with the version of the Secret that they are of.
type Read = (Arc<Secret>, Arc<Users>);

struct Watch {
    secret: Arc<Informer<Secret>>,
    read: Mutex<HashMap<Layout, Read>>,
    _task: AbortOnDropHandle<()>,
}

impl AuthSecrets {
    /// Watches these Secrets and no others.
    pub(crate) async fn watch(&mut self, wanted: BTreeSet<Key>, client: &Client, changed: &Arc<Notify>) {
        self.0.retain(|key, _| wanted.contains(key));
        let mut fresh = Vec::new();
        for key in wanted {
            self.0.entry(key).or_insert_with_key(|key| {
                let watch = Watch::start(key, client, changed.clone());
                fresh.push(watch.secret.clone());
                watch
            });
        }
        let listed = futures::future::join_all(fresh.iter().map(|secret| secret.settled()));
        let _ = tokio::time::timeout(PATIENCE, listed).await;
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<Secret>> {
        self.0.get(key)?.secret.get(key)
    }

    /// The same users for as long as the Secret is the same, with the passwords that they have verified.
    pub(crate) fn users(&self, key: &Key, layout: Layout) -> Option<Arc<Users>> {
        let watch = self.0.get(key)?;
        let (secret, mut read) = (watch.secret.get(key)?, watch.read.lock());
        read.retain(|_, (of, _)| Arc::ptr_eq(of, &secret));
        let make = || (secret.clone(), Arc::new(Users::of(&secret, layout)));
        Some(read.entry(layout).or_insert_with(make).1.clone())
    }
}

impl Watch {
    fn start(key: &Key, client: &Client, changed: Arc<Notify>) -> Self {
        let path = format!("/api/v1/namespaces/{}/secrets", key.namespace);
        let source = Source::new(client.clone(), path, seed_for(&key.name));
        let source = source.fields(format!("metadata.name={}", key.name));
        let secret = Arc::new(Informer::<Secret>::default());
        secret.on_change(move |_| changed.notify_one());
        let followed = secret.clone();
        let task = tokio::spawn(async move { followed.follow(source, decode::<Secret>).await });
        Self { secret, read: Mutex::default(), _task: AbortOnDropHandle::new(task) }
    }
}
