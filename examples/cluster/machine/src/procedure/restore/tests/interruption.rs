//! The real executor on temporary data directories.

use std::fs;

use kube_store::StoreExt;
use tempfile::TempDir;

use super::*;
use crate::ha::Membership;
use crate::maintenance::state::State;
use crate::maintenance::store;
use crate::{Runtime, fence, join, maintenance, node_name, pki};

const KEY: &str = "/registry/core/namespaces/default";
const JOINED: &str = include_str!("../../../../snapshots/joined.json");

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    New,
    First,
    Joined,
    Worker,
    ExternalStore,
}

/// A stopped machine whose node, and whose store's only value, are `name`.
async fn create(dir: &Path, kind: Kind, name: &str) {
    make_private(dir).unwrap();
    let mut machine = MachineConfig::new(dir);
    (machine.node.name, machine.node.ip) = (Some(name.into()), Some([192, 0, 2, 1].into()));
    if matches!(kind, Kind::Joined | Kind::Worker) {
        fs::write(dir.join("joined.json"), JOINED).unwrap();
        fs::write(dir.join("config.yaml"), "token: a.b\nnode-label: [own=file]\n").unwrap();
    }
    if matches!(kind, Kind::New | Kind::Worker) {
        return;
    }
    pki::write_all(&machine).unwrap();
    let store = EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap();
    ranges::settle(&machine, Some(&store), &Progress::new()).await.unwrap();
    store.put(KEY, name.to_owned()).await.unwrap();
    let mut state = State::default();
    (state.has_store, state.is_ready, state.external_store) = (true, true, kind == Kind::ExternalStore);
    state.write(dir).unwrap();
    match kind {
        Kind::Joined => Membership::first(name.into(), &machine).write(dir).unwrap(),
        _ => node_name::settle(&mut machine).unwrap(),
    }
}

/// A directory with `backup`, which is of the joined machine `one`.
async fn with_backup() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("one");
    create(&dir, Kind::First, "one").await;
    fs::write(dir.join("config.yaml"), "token: c.d\nnode-label: [from=backup]\n").unwrap();
    let (reason, file) = (kube_cluster_backup::Reason::Manual, root.path().join("backup"));
    backups::take(&dir, &Default::default(), reason, Some(file)).await.unwrap();
    root
}

fn restore(root: &TempDir, dir: &Path) -> Restore {
    Restore { file: root.path().join("backup"), data_dir: dir.to_owned(), force: true, ..Restore::default() }
}

/// Applies the first steps, and returns whether more are left.
async fn interrupt(restore: &Restore, count: usize) -> bool {
    let staged = restore.stage(&restore.data_dir).await.unwrap();
    let Prepared { mut executor, facts, .. } = restore.prepare(staged).await.unwrap();
    let steps = plan(&facts).unwrap();
    for step in steps.iter().take(count) {
        executor.apply(step.clone()).await.unwrap();
    }
    count < steps.len()
}

/// The cluster that the checks before a start let through: the value in its store, or `worker` or `new`.
async fn starts_as(dir: &Path) -> Option<String> {
    if join::has_joined(dir) && Membership::read(dir).ok()?.is_none() {
        return Some("worker".into());
    }
    let (mut machine, file) = (MachineConfig::new(dir), dir.join(state::FILE));
    machine.maintenance.backup_retention = Some(0);
    let (state, checked) = (fs::read(&file), maintenance::prepare(&machine).await);
    // Undoes the record of this start.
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

async fn assert_restored(root: &TempDir, dir: &Path, kind: Kind) {
    assert_eq!(
        (starts_as(dir).await.as_deref(), ca(dir)),
        (Some("one"), ca(&root.path().join("one"))),
        "{kind:?}"
    );
    assert!(!fence::read_epochs(dir).unwrap().is_empty() && Membership::read(dir).unwrap().is_none());
    assert!(kind == Kind::New || node_name::stored(dir).unwrap() == "two", "{kind:?}");
    let has_joined = matches!(kind, Kind::Joined | Kind::Worker);
    let expected = if has_joined {
        "# token: a.b\nnode-label: [own=file]\n"
    } else {
        "# token: c.d\nnode-label: [from=backup]\n"
    };
    assert_eq!(fs::read_to_string(dir.join("config.yaml")).unwrap(), expected);
    assert_eq!(dir.join(join::FORMER_JOIN_FILE).exists(), has_joined);
}

#[tokio::test]
async fn interrupted_restore_starts_as_nothing_wrong_and_completes() {
    let root = with_backup().await;
    for kind in [Kind::New, Kind::First, Kind::Joined, Kind::Worker, Kind::ExternalStore] {
        for count in 1.. {
            let dir = root.path().join(format!("{kind:?}-{count}"));
            create(&dir, kind, "two").await;
            let before = (starts_as(&dir).await.filter(|_| kind != Kind::New), ca(&dir));
            let is_interrupted = interrupt(&restore(&root, &dir), count).await;
            match starts_as(&dir).await {
                None => assert!(is_interrupted),
                Some(name) if name == "one" => assert_restored(&root, &dir, kind).await,
                name => assert_eq!((name, ca(&dir)), before, "{kind:?} after {count} steps"),
            }
            restore(&root, &dir).run().await.unwrap();
            assert_restored(&root, &dir, kind).await;
            let runtime = join::with_former_settings(MachineConfig::new(&dir)).unwrap().node.runtime;
            assert_eq!(runtime, matches!(kind, Kind::Joined | Kind::Worker).then_some(Runtime::Fake));
            if !is_interrupted {
                break;
            }
        }
    }
}

#[tokio::test]
async fn damaged_files_do_not_prevent_a_restore() {
    let root = with_backup().await;
    let files = "node.json joined.json control-plane.json ranges.json settings.json state.json maintenance.json former-join.json pki/recoveries.json";
    for (number, file) in files.split(' ').enumerate() {
        let dir = root.path().join(number.to_string());
        create(&dir, Kind::Joined, "two").await;
        fs::write(dir.join(file), "{").unwrap();
        restore(&root, &dir).run().await.unwrap_or_else(|error| panic!("{file}: {error}"));
        assert_restored(&root, &dir, Kind::Joined).await;
        join::with_former_settings(MachineConfig::stored(&dir).unwrap()).unwrap();
    }
}

#[tokio::test]
async fn restore_dry_run_changes_nothing_and_succeeds_where_a_restore_is_refused() {
    let root = with_backup().await;
    let dir = root.path().join("worker");
    create(&dir, Kind::Worker, "two").await;
    let _running = StateDir::open(&dir).unwrap();
    let files = || {
        Vec::from_iter(
            dir.read_dir().unwrap().flatten().map(|file| (file.path(), fs::read(file.path()).ok())),
        )
    };
    let before = files();
    for force in [false, true] {
        Restore { dry_run: true, force, ..restore(&root, &dir) }.run().await.unwrap();
    }
    assert!(restore(&root, &dir).run().await.unwrap_err().to_string().contains("stop it first"));
    assert_eq!(files(), before);
}
