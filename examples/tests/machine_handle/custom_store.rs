//! Tests backup and restore over a caller's store.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kube_cluster::machine::procedure::{Backup, Report, Restore};
use kube_cluster::machine::{CustomBackends, Error, ErrorKind, Machine};
use kube_cluster::wrap::{StoreWrapper, WrapperAdapter, async_trait};
use kube_store::{
    EmbeddedStore, LeaseRequest, MemoryStore, PutRequest, RangeRequest, RangeResponse, Revision,
    SnapshotCheck, Store, StoreExt, snapshot,
};

use crate::config;
use crate::fixture::{MachineFixture, assert_fails_with, wait_until};

/// A store that cannot raise its revision, and whose first compaction fails.
#[derive(Debug, Default)]
struct LimitedStore {
    inner: MemoryStore,
    has_failed: AtomicBool,
}

#[async_trait]
impl StoreWrapper for LimitedStore {
    fn inner(&self) -> &dyn Store {
        &self.inner
    }

    fn maintenance(&self) -> Option<&dyn kube_store::Maintenance> {
        None
    }

    async fn compact(&self, revision: Revision) -> kube_store::Result<()> {
        if !self.has_failed.swap(true, Ordering::Relaxed) {
            return Err(kube_store::Error::Unavailable { reason: "connection lost".into() });
        }
        self.inner.compact(revision).await
    }
}

/// A store that deletes its first key and compacts after the first page of a read.
#[derive(Debug, Default)]
struct CompactingStore(MemoryStore);

#[async_trait]
impl StoreWrapper for CompactingStore {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn range(&self, request: RangeRequest) -> kube_store::Result<RangeResponse> {
        let page = self.0.range(request).await?;
        if page.more && page.kvs[0].key == "/0" {
            let deleted = self.0.delete("/0").await?;
            self.0.compact(deleted.revision).await?;
        }
        Ok(page)
    }
}

fn backends(store: Arc<dyn Store>) -> CustomBackends {
    CustomBackends::default().store(move |_| std::future::ready(Ok(store.clone())))
}

async fn start(host: &MachineFixture, backends: &CustomBackends) -> Result<Machine, Error> {
    let mut config = config(host, "one");
    config.backends = backends.clone();
    Machine::start(config).await
}

fn restore(host: &MachineFixture, file: &Path, backends: &CustomBackends) -> Restore {
    let mut restore = Restore::default();
    restore.data_dir = host.path("data");
    restore.file = file.to_owned();
    restore.backends = backends.clone();
    restore
}

async fn force(mut restore: Restore) -> Result<Report, Error> {
    restore.force = true;
    restore.execute().await
}

#[tokio::test]
async fn backup_migrates_encrypted_secret_to_custom_store_and_back() {
    let Some(mut host) = MachineFixture::new().await else { return };
    let dir = host.path("data");
    host.start("--node-name one").await;
    host.cluster("encryption enable").unwrap();
    host.kubectl("create secret generic kept --from-literal key=value").unwrap();
    let backup = Backup::new(&dir).execute().await.unwrap();
    host.stop().await;

    let store = Arc::new(MemoryStore::new());
    let custom = backends(store.clone());
    restore(&host, &backup.file, &custom).execute().await.unwrap();
    let secret = store.get("/registry/core/secrets/default/kept").await.unwrap().unwrap();
    assert!(secret.value.starts_with(b"k8s:enc:"));
    assert!(
        force(restore(&host, &backup.file, &custom))
            .await
            .is_err_and(|error| error.kind() == ErrorKind::Refused)
    );

    let machine = start(&host, &custom).await.unwrap();
    assert!(host.has_object("secret/kept"));
    host.kubectl("create configmap later").unwrap();
    let mut request = Backup::new(&dir);
    request.file = Some(host.path("custom"));
    let backup = request.execute().await.unwrap();
    machine.stop().await.unwrap();

    let other = host.neighbor();
    let built_in = CustomBackends::default();
    // The host may still have the first machine's routes to the address ranges.
    force(restore(&other, &backup.file, &built_in)).await.unwrap();
    let machine = start(&other, &built_in).await.unwrap();
    assert_eq!(other.kubectl("get secret kept -o jsonpath={.data.key}").unwrap(), "dmFsdWU=");
    assert!(other.has_object("configmap/later"));
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn backup_of_stopped_custom_store_is_restored_with_force_after_interruption() {
    let Some(host) = MachineFixture::new().await else { return };
    let original = backends(Arc::new(MemoryStore::new()));
    let machine = start(&host, &original).await.unwrap();
    host.kubectl("create configmap kept").unwrap();
    machine.stop().await.unwrap();

    assert_fails_with(host.cluster("backup"), "another program's store");
    let mut request = Backup::new(host.path("data"));
    request.backends = original;
    let backup = request.execute().await.unwrap();

    let limited = backends(Arc::new(WrapperAdapter(LimitedStore::default())));
    let attempt = || restore(&host, &backup.file, &limited);
    assert!(attempt().execute().await.as_ref().is_err_and(
        |error| error.kind() == ErrorKind::NeedsForce && error.to_string().contains("miss changes")
    ));
    let failed = force(attempt()).await.unwrap_err();
    assert!(!matches!(failed.kind(), ErrorKind::Refused | ErrorKind::NeedsForce), "{failed}");
    for host in [&host, &host.neighbor()] {
        let refusal = start(host, &limited).await.unwrap_err().to_string();
        assert!(refusal.contains("run the restore again"), "{refusal}");
    }

    let report = force(attempt()).await.unwrap();
    assert!(report.notes.iter().any(|note| note.contains("miss changes")));
    let machine = start(&host, &limited).await.unwrap();
    assert!(host.has_object("configmap/kept"));
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn custom_store_has_scheduled_backups() {
    let Some(host) = MachineFixture::new().await else { return };
    let mut config = config(&host, "one");
    config.backends = backends(Arc::new(MemoryStore::new()));
    config.maintenance.backup_interval = Some(jiff::SignedDuration::from_secs(1));
    let machine = Machine::start(config).await.unwrap();

    wait_until(|| {
        let mut files = fs::read_dir(host.path("data/backups")).into_iter().flatten().flatten();
        files.any(|file| file.file_name().to_string_lossy().starts_with("scheduled-one-"))
    })
    .await;
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn snapshot_of_custom_store_survives_compaction_and_keeps_leases() {
    let store: Arc<dyn Store> = Arc::new(WrapperAdapter(CompactingStore::default()));
    store.lease(LeaseRequest::Grant { id: 7, ttl: Duration::from_secs(3600) }).await.unwrap();
    for number in 0..3000 {
        store.put_with(PutRequest::new(format!("/{number}"), "value").with_lease(7)).await.unwrap();
    }

    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("snapshot");
    let dir = temp.path().join("store");
    snapshot::save_current(&*store, File::create_new(&file).unwrap()).await.unwrap();
    EmbeddedStore::restore(&dir, file, SnapshotCheck::Required).await.unwrap();

    let restored = EmbeddedStore::open(dir, Default::default()).await.unwrap();
    assert_eq!(restored.list("").await.unwrap().count, 2999);
    restored.lease(LeaseRequest::Revoke { id: 7 }).await.unwrap();
    assert_eq!(restored.list("").await.unwrap().count, 0);
}
