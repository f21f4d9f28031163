//! Tests interrupted restores by running the real executor on temporary data directories.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, make_private};
use kube_store::{Config, EmbeddedStore, MemoryStore, Store, StoreExt};
use tempfile::TempDir;

use crate::components::certificates::write_all;
use crate::components::maintenance::{self, backups};
use crate::config::{CustomBackends, MachineConfig, RuntimeChoice};
use crate::procedures::report::Reporter;
use crate::procedures::restore::plan::plan;
use crate::procedures::restore::{PreparedRestore, Restore};
use crate::resolve::ranges;
use crate::resolve::specs::{CertificatesSpec, DataDirSpec};
use crate::state::history::{self, DataDirState};
use crate::state::membership::ControlPlaneMembership;
use crate::state::{fence, former_join, joined, node_name, store};

const KEY: &str = "/registry/core/namespaces/default";
const JOINED: &str = include_str!("../../../../snapshots/joined.json");

#[derive(Clone, Copy, Debug, PartialEq)]
enum MachineKind {
    New,
    First,
    Joined,
    Worker,
    ExternalStore,
}

/// Creates a stopped machine that uses `name` as its node name and as its store's only value.
async fn create(dir: &Path, kind: MachineKind, name: &str) {
    make_private(dir).unwrap();
    let mut machine = MachineConfig::new(dir);
    machine.node.name = Some(name.into());
    machine.node.ips = vec![[192, 0, 2, 1].into()];
    if matches!(kind, MachineKind::Joined | MachineKind::Worker) {
        fs::write(dir.join("joined.json"), JOINED).unwrap();
        fs::write(dir.join("config.yaml"), "token: a.b\nnode-label: [own=file]\n").unwrap();
    }
    if matches!(kind, MachineKind::New | MachineKind::Worker) {
        return;
    }
    write_all(&CertificatesSpec::detect(&machine)).unwrap();
    let store = EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap();
    ranges::resolve_and_save(&machine, Some(&store), &Progress::new()).await.unwrap();
    store.put(KEY, name.to_owned()).await.unwrap();
    let mut state = DataDirState::default();
    state.has_store = true;
    state.is_ready = true;
    state.external_store = kind == MachineKind::ExternalStore;
    state.write(dir).unwrap();
    match kind {
        MachineKind::Joined => {
            let mut membership = ControlPlaneMembership::example();
            membership.node = name.into();
            membership.write(dir).unwrap();
        }
        _ => _ = node_name::resolve_and_save(&machine).unwrap(),
    }
}

/// Returns a temporary directory with the file `backup`, a backup of the machine `one`.
async fn with_backup() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("one");
    create(&dir, MachineKind::First, "one").await;
    fs::write(dir.join("config.yaml"), "token: c.d\nnode-label: [from=backup]\n").unwrap();
    let reason = kube_cluster_backup::BackupReason::Manual;
    let file = root.path().join("backup");
    backups::take(&dir, &Default::default(), reason, Some(file), &Progress::logged()).await.unwrap();
    root
}

fn restore(root: &TempDir, dir: &Path) -> Restore {
    Restore { file: root.path().join("backup"), data_dir: dir.to_owned(), force: true, ..Restore::default() }
}

/// Applies the first `count` steps of a restore, and returns whether any remain.
async fn interrupt(restore: &Restore, count: usize) -> bool {
    let staged = restore.stage(&restore.data_dir, &Reporter::logged()).await.unwrap();
    let PreparedRestore { mut executor, facts, .. } =
        restore.prepare(staged, &Reporter::logged()).await.unwrap();
    let steps = plan(&facts).unwrap();
    for step in steps.iter().take(count) {
        executor.apply(step.clone(), &Reporter::logged()).await.unwrap();
    }
    count < steps.len()
}

/// Returns the identity that the machine would start with: the node name in its store, `worker` or `new`.
/// Returns `None` if the startup checks fail.
async fn starts_as(dir: &Path) -> Option<String> {
    if joined::has_joined(dir) && ControlPlaneMembership::read(dir).ok()?.is_none() {
        return Some("worker".into());
    }
    let mut machine = MachineConfig::new(dir);
    let file = dir.join(history::FILE);
    machine.maintenance.backup_retention = Some(0);
    let state = fs::read(&file);
    let checked = maintenance::prepare(&DataDirSpec::new(&machine), &Progress::logged()).await;
    // Revert the state file that the startup checks wrote.
    state.map_or_else(|_| json_file::remove(&file), |state| Ok(fs::write(&file, state)?)).unwrap();
    checked.ok()?;
    if !store::exists(dir) {
        return Some("new".into());
    }
    let store = EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap();
    Some(String::from_utf8(store.get(KEY).await.unwrap().unwrap().value.into()).unwrap())
}

fn ca(dir: &Path) -> Option<Vec<u8>> {
    fs::read(dir.join("pki/ca.crt")).ok()
}

async fn assert_restored(root: &TempDir, dir: &Path, kind: MachineKind) {
    assert_eq!(
        (starts_as(dir).await.as_deref(), ca(dir)),
        (Some("one"), ca(&root.path().join("one"))),
        "{kind:?}"
    );
    assert!(
        !fence::read_epochs(dir).unwrap().is_empty() && ControlPlaneMembership::read(dir).unwrap().is_none()
    );
    assert!(kind == MachineKind::New || node_name::stored(dir).unwrap() == "two", "{kind:?}");
    let has_joined = matches!(kind, MachineKind::Joined | MachineKind::Worker);
    let expected = if has_joined {
        "# token: a.b\nnode-label: [own=file]\n"
    } else {
        "# token: c.d\nnode-label: [from=backup]\n"
    };
    assert_eq!(fs::read_to_string(dir.join("config.yaml")).unwrap(), expected);
    assert_eq!(dir.join(former_join::FORMER_JOIN_FILE).exists(), has_joined);
}

#[tokio::test]
async fn interrupted_restore_never_starts_inconsistent_and_resumes() {
    let root = with_backup().await;
    for kind in [
        MachineKind::New,
        MachineKind::First,
        MachineKind::Joined,
        MachineKind::Worker,
        MachineKind::ExternalStore,
    ] {
        for count in 1.. {
            let dir = root.path().join(format!("{kind:?}-{count}"));
            create(&dir, kind, "two").await;
            let before = (starts_as(&dir).await.filter(|_| kind != MachineKind::New), ca(&dir));
            let is_interrupted = interrupt(&restore(&root, &dir), count).await;
            match starts_as(&dir).await {
                None => assert!(is_interrupted),
                Some(name) if name == "one" => assert_restored(&root, &dir, kind).await,
                name => assert_eq!((name, ca(&dir)), before, "{kind:?} after {count} steps"),
            }
            restore(&root, &dir).execute().await.unwrap();
            assert_restored(&root, &dir, kind).await;
            let runtime = former_join::with_former_settings(MachineConfig::new(&dir)).unwrap().node.runtime;
            assert_eq!(
                runtime,
                matches!(kind, MachineKind::Joined | MachineKind::Worker).then_some(RuntimeChoice::Fake)
            );
            if !is_interrupted {
                break;
            }
        }
    }
}

#[tokio::test]
async fn interrupted_restore_into_custom_store_blocks_starts_and_resumes() {
    let root = with_backup().await;
    for count in 1.. {
        let dir = root.path().join(count.to_string());
        create(&dir, MachineKind::First, "two").await;
        let own_ca = ca(&dir);
        let custom: Arc<dyn Store> = Arc::new(MemoryStore::new());
        let opened = custom.clone();
        let backends = CustomBackends::default().store(move |_| std::future::ready(Ok(opened.clone())));
        let restore = Restore { backends, ..restore(&root, &dir) };

        if !interrupt(&restore, count).await {
            break;
        }
        assert!(store::refuse_unfinished_restore(&*custom).await.is_err(), "after {count} steps");
        if let Some(name) = starts_as(&dir).await {
            assert_eq!((name.as_str(), ca(&dir)), ("two", own_ca), "after {count} steps");
        }

        restore.execute().await.unwrap();
        store::refuse_unfinished_restore(&*custom).await.unwrap();
        assert_eq!(custom.get(KEY).await.unwrap().unwrap().value, "one");
        assert_eq!((starts_as(&dir).await, ca(&dir)), (None, ca(&root.path().join("one"))));
    }
}

#[tokio::test]
async fn restore_tolerates_corrupt_state_files() {
    let root = with_backup().await;
    let files = "node.json joined.json control-plane.json ranges.json settings.json state.json maintenance.json former-join.json pki/recoveries.json";
    for (number, file) in files.split(' ').enumerate() {
        let dir = root.path().join(number.to_string());
        create(&dir, MachineKind::Joined, "two").await;
        fs::write(dir.join(file), "{").unwrap();
        restore(&root, &dir).execute().await.unwrap_or_else(|error| panic!("{file}: {error}"));
        assert_restored(&root, &dir, MachineKind::Joined).await;
        former_join::with_former_settings(MachineConfig::stored(&dir).unwrap()).unwrap();
    }
}

#[tokio::test]
async fn restore_dry_run_succeeds_on_running_node_and_changes_nothing() {
    let root = with_backup().await;
    let dir = root.path().join("worker");
    create(&dir, MachineKind::Worker, "two").await;
    let _running = StateDir::open(&dir).unwrap();
    let files = || {
        Vec::from_iter(
            dir.read_dir().unwrap().flatten().map(|file| (file.path(), fs::read(file.path()).ok())),
        )
    };
    let before = files();
    for force in [false, true] {
        Restore { dry_run: true, force, ..restore(&root, &dir) }.perform(&Reporter::logged()).await.unwrap();
    }
    assert!(restore(&root, &dir).execute().await.unwrap_err().to_string().contains("stop it first"));
    assert_eq!(files(), before);
}
