use std::fs;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret;
use jiff::{SignedDuration, Timestamp};
use kube_store::engine::LogEngine;
use kube_store::{Config, EmbeddedStore, StoreExt};

use super::*;

const OURS: &str = "/registry/core/namespaces/default";

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

/// A data directory whose store has `key` and whose CA key is `secret`, and a snapshot of it.
async fn cluster(dir: &Path, key: &'static str, secret: &'static str) -> PathBuf {
    fs::create_dir_all(dir.join("pki/etcd")).unwrap();
    fs::write(dir.join("pki/etcd/ca.key"), secret).unwrap();
    EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap().put(key, secret).await.unwrap();
    let (engine, file) = (LogEngine::open(&dir.join("store")).unwrap(), dir.with_extension("db"));
    kube_store::snapshot::save(engine, File::create_new(&file).unwrap()).await.unwrap();
    file
}

/// What the store and the PKI of a data directory hold.
async fn held(dir: &Path) -> [String; 2] {
    let value =
        EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap().get(OURS).await.unwrap();
    [
        String::from_utf8(value.unwrap().value.into()).unwrap(),
        fs::read_to_string(dir.join("pki/etcd/ca.key")).unwrap(),
    ]
}

#[tokio::test]
async fn a_restore_keeps_what_it_replaces() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two, file] = ["one", "two", "backup"].map(|name| folder.path().join(name));
    let snapshot = cluster(&one, OURS, "first").await;
    cluster(&two, OURS, "second").await;
    Backup::new(&one, "one", now()).write(&snapshot, &file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(Backup::new(&one, "one", now()).write(&snapshot, &file).is_err(), "it exists");
    for (file, before, after) in
        [(&snapshot, "second", ["first", "second"]), (&file, "first", ["first", "first"])]
    {
        let staged = Restore::stage(file, &two, &RestoreConfig::new(now())).await.unwrap();
        assert!(staged.revision() > 1_000_000_000);
        let kept = staged.install(&[]).unwrap().unwrap();
        assert_eq!(held(&two).await, after);
        let old = EmbeddedStore::open(kept.join("store"), Config::default()).await.unwrap();
        assert_eq!(old.get(OURS).await.unwrap().unwrap().value, before);
    }
}

#[tokio::test]
async fn a_store_on_another_disk_stays_there() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two, disk] = ["one", "two", "disk"].map(|name| folder.path().join(name));
    let snapshot = cluster(&one, OURS, "first").await;
    cluster(&two, OURS, "second").await;
    fs::rename(two.join("store"), &disk).unwrap();
    std::os::unix::fs::symlink(&disk, two.join("store")).unwrap();
    Restore::stage(&snapshot, &two, &RestoreConfig::new(now())).await.unwrap().install(&[]).unwrap();
    assert!(two.join("store").is_symlink());
    assert_eq!(held(&two).await, ["first", "second"]);
}

#[tokio::test]
#[expect(deprecated, reason = "`age-keygen` still makes X25519 keys by default")]
async fn only_a_whole_file_of_ours_with_its_key_is_restored() {
    let folder = tempfile::tempdir().unwrap();
    let [one, other, empty, key, bad] =
        ["one", "other", "empty", "key", "bad"].map(|name| folder.path().join(name));
    let (snapshot, identity) = (cluster(&one, OURS, "first").await, age::x25519::Identity::generate());
    fs::write(&key, format!("\u{feff}# mine\r\n{}\r\n", identity.to_string().expose_secret())).unwrap();
    fs::create_dir(&empty).unwrap();
    let (mut backup, mut config) = (Backup::new(&one, "one", now()), RestoreConfig::new(now()));
    backup.write(&snapshot, &one.join("plain")).unwrap();
    backup.recipients.push(identity.to_public().to_string().parse().unwrap());
    backup.write(&snapshot, &one.join("sealed")).unwrap();
    assert!(matches!(Restore::stage(&one.join("sealed"), &empty, &config).await, Err(Error::Key(_))));
    config.identity = Some(key);

    let other = fs::read(cluster(&other, "/another/program", "").await).unwrap();
    let mut wrong = vec![Vec::new(), b"buy milk".to_vec(), other];
    for file in [one.join("plain"), one.join("sealed"), snapshot] {
        Restore::stage(&file, &empty, &config).await.unwrap();
        let mut bytes = fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        wrong.extend([bytes[..middle].to_vec(), bytes[..bytes.len() - 1].to_vec()]);
        bytes[middle] ^= 1;
        wrong.push(bytes);
    }
    for (number, bytes) in wrong.into_iter().enumerate() {
        fs::write(&bad, bytes).unwrap();
        let refused = Restore::stage(&bad, &empty, &config).await;
        assert!(matches!(refused, Err(Error::Refused { .. })), "{number}: {refused:?}");
    }
    assert_eq!(empty.read_dir().unwrap().count(), 0);
}

#[test]
fn a_node_keeps_its_newest_scheduled_backups() {
    let at = |hours| now() + SignedDuration::from_hours(hours);
    let name = |node: &str, reason, hours| Name::of(&Backup::new("", node, at(hours)), reason);
    let own = |hours| name("node-1", Reason::Scheduled, hours);
    assert_eq!(own(0).to_string(), "scheduled-node-1-20260101T000000Z.tar.gz");
    assert_eq!(own(0).to_string().parse(), Ok(own(0)));
    let names = [
        own(0),
        own(12),
        own(24),
        own(9000),
        name("other", Reason::Scheduled, 30),
        name("node-1", Reason::Manual, -5),
    ];
    let schedule = Schedule { retention: 2, ..Schedule::default() };
    assert_eq!([35, 36].map(|hours| schedule.is_due(&names, "node-1", at(hours))), [false, true]);
    assert_eq!(schedule.expired(&names, &own(24)), [own(0), own(9000)]);
    assert_eq!(schedule.expired(&names, &names[5]), []);
    assert!(!Schedule { retention: 0, ..schedule }.is_due(&[], "node-1", now()));
}

#[tokio::test]
async fn restore_removes_the_staging_directories_of_killed_restores_only() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let snapshot = cluster(&dir, OURS, "first").await;
    let running = Restore::stage(&snapshot, &dir, &RestoreConfig::new(now())).await.unwrap();
    fs::create_dir_all(dir.join(".restore-killed/store")).unwrap();
    Restore::stage(&snapshot, &dir, &RestoreConfig::new(now())).await.unwrap();
    assert!(running.dir().exists() && !dir.join(".restore-killed").exists());
}
