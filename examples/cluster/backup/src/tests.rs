use std::fs;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret;
use jiff::{SignedDuration, Timestamp};
use kube_store::engine::LogEngine;
use kube_store::snapshot::History;
use kube_store::{Config, EmbeddedStore, StoreExt};

use super::*;

const DEFAULT_NAMESPACE_KEY: &str = "/registry/core/namespaces/default";

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

/// Creates a data directory with `secret` as its CA key and as the store's value for `key`. Returns the path
/// of a snapshot of the store.
async fn create_data_dir(dir: &Path, key: &'static str, secret: &'static str) -> PathBuf {
    fs::create_dir_all(dir.join("pki/etcd")).unwrap();
    fs::write(dir.join("pki/etcd/ca.key"), secret).unwrap();
    EmbeddedStore::open(dir.join("store"), Config::default()).await.unwrap().put(key, secret).await.unwrap();
    let engine = LogEngine::open(&dir.join("store")).unwrap();
    let file = dir.with_extension("db");
    kube_store::snapshot::save(engine, File::create_new(&file).unwrap(), History::Included).await.unwrap();
    file
}

/// Returns the test value in a data directory's store, and its CA key.
async fn read_contents(dir: &Path) -> [String; 2] {
    let value = EmbeddedStore::open(dir.join("store"), Config::default())
        .await
        .unwrap()
        .get(DEFAULT_NAMESPACE_KEY)
        .await
        .unwrap();
    [
        String::from_utf8(value.unwrap().value.into()).unwrap(),
        fs::read_to_string(dir.join("pki/etcd/ca.key")).unwrap(),
    ]
}

#[tokio::test]
async fn restore_preserves_replaced_data() {
    let temp = tempfile::tempdir().unwrap();
    let [one, two, file] = ["one", "two", "backup"].map(|name| temp.path().join(name));
    let snapshot = create_data_dir(&one, DEFAULT_NAMESPACE_KEY, "first").await;
    create_data_dir(&two, DEFAULT_NAMESPACE_KEY, "second").await;
    Backup::new(&one, "one", now()).write(&snapshot, &file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(Backup::new(&one, "one", now()).write(&snapshot, &file).is_err(), "it exists");
    for (file, before, after) in
        [(&snapshot, "second", ["first", "second"]), (&file, "first", ["first", "first"])]
    {
        let staged = Restore::stage(file, &two, &RestoreConfig::new(now())).await.unwrap();
        assert_eq!(staged.revision(), now().as_microsecond());
        let kept = staged.install(&[]).unwrap().unwrap();
        assert_eq!(read_contents(&two).await, after);
        let old = EmbeddedStore::open(kept.join("store"), Config::default()).await.unwrap();
        assert_eq!(old.get(DEFAULT_NAMESPACE_KEY).await.unwrap().unwrap().value, before);
    }
}

#[tokio::test]
async fn restore_keeps_symlinked_store_directory() {
    let temp = tempfile::tempdir().unwrap();
    let [one, two, disk] = ["one", "two", "disk"].map(|name| temp.path().join(name));
    let snapshot = create_data_dir(&one, DEFAULT_NAMESPACE_KEY, "first").await;
    create_data_dir(&two, DEFAULT_NAMESPACE_KEY, "second").await;
    fs::rename(two.join("store"), &disk).unwrap();
    std::os::unix::fs::symlink(&disk, two.join("store")).unwrap();
    Restore::stage(&snapshot, &two, &RestoreConfig::new(now())).await.unwrap().install(&[]).unwrap();
    assert!(two.join("store").is_symlink());
    assert_eq!(read_contents(&two).await, ["first", "second"]);
}

#[tokio::test]
#[expect(deprecated, reason = "`age-keygen` still makes X25519 keys by default")]
async fn restore_rejects_corrupt_foreign_or_undecryptable_files() {
    let temp = tempfile::tempdir().unwrap();
    let [one, other, empty, key, bad] =
        ["one", "other", "empty", "key", "bad"].map(|name| temp.path().join(name));
    let snapshot = create_data_dir(&one, DEFAULT_NAMESPACE_KEY, "first").await;
    let identity = age::x25519::Identity::generate();
    fs::write(&key, format!("\u{feff}# mine\r\n{}\r\n", identity.to_string().expose_secret())).unwrap();
    fs::create_dir(&empty).unwrap();
    let mut backup = Backup::new(&one, "one", now());
    let mut config = RestoreConfig::new(now());
    backup.write(&snapshot, &one.join("plain")).unwrap();
    backup.recipients.push(identity.to_public().to_string().parse().unwrap());
    backup.write(&snapshot, &one.join("sealed")).unwrap();
    assert!(matches!(Restore::stage(&one.join("sealed"), &empty, &config).await, Err(Error::Key(_))));
    config.identity = Some(key);

    let other = fs::read(create_data_dir(&other, "/another/program", "").await).unwrap();
    let mut invalid_files = vec![Vec::new(), b"buy milk".to_vec(), other];
    for file in [one.join("plain"), one.join("sealed"), snapshot] {
        Restore::stage(&file, &empty, &config).await.unwrap();
        let mut bytes = fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        invalid_files.extend([bytes[..middle].to_vec(), bytes[..bytes.len() - 1].to_vec()]);
        bytes[middle] ^= 1;
        invalid_files.push(bytes);
    }
    for (number, bytes) in invalid_files.into_iter().enumerate() {
        fs::write(&bad, bytes).unwrap();
        let result = Restore::stage(&bad, &empty, &config).await;
        assert!(matches!(result, Err(Error::Refused { .. })), "{number}: {result:?}");
    }
    assert_eq!(empty.read_dir().unwrap().count(), 0);
}

#[test]
fn backup_retention_keeps_newest_scheduled_backups_per_node() {
    let at = |hours| now() + SignedDuration::from_hours(hours);
    let name = |node: &str, reason, hours| BackupFileName::of(&Backup::new("", node, at(hours)), reason);
    let own = |hours| name("node-1", BackupReason::Scheduled, hours);
    assert_eq!(own(0).to_string(), "scheduled-node-1-20260101T000000Z.tar.gz");
    assert_eq!(own(0).to_string().parse(), Ok(own(0)));
    let names = [
        own(0),
        own(12),
        own(24),
        own(9000),
        name("other", BackupReason::Scheduled, 30),
        name("node-1", BackupReason::Manual, -5),
    ];
    let schedule = Schedule { retention: 2, ..Schedule::default() };
    assert_eq!([35, 36].map(|hours| schedule.is_due(&names, "node-1", at(hours))), [false, true]);
    assert_eq!(schedule.expired(&names, &own(24)), [own(0), own(9000)]);
    assert_eq!(schedule.expired(&names, &names[5]), []);
    assert!(!Schedule { retention: 0, ..schedule }.is_due(&[], "node-1", now()));
}

#[tokio::test]
async fn restore_removes_only_abandoned_staging_directories() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("data");
    let snapshot = create_data_dir(&dir, DEFAULT_NAMESPACE_KEY, "first").await;
    let running = Restore::stage(&snapshot, &dir, &RestoreConfig::new(now())).await.unwrap();
    fs::create_dir_all(dir.join(".restore-killed/store")).unwrap();
    fs::copy(running.dir().join(".staging"), dir.join(".restore-killed/.staging")).unwrap();
    Restore::stage(&snapshot, &dir, &RestoreConfig::new(now())).await.unwrap();
    assert!(running.dir().exists() && !dir.join(".restore-killed").exists());
}

#[tokio::test]
async fn backup_refuses_corrupt_snapshot() {
    let temp = tempfile::tempdir().unwrap();
    let [dir, file] = ["data", "backup"].map(|name| temp.path().join(name));
    let snapshot = create_data_dir(&dir, DEFAULT_NAMESPACE_KEY, "first").await;
    let mut bytes = fs::read(&snapshot).unwrap();
    bytes[5000] ^= 1;
    fs::write(&snapshot, bytes).unwrap();

    let written = Backup::new(&dir, "one", now()).write(&snapshot, &file);
    assert!(matches!(written, Err(Error::Refused { .. })), "{written:?}");
    assert!(!file.exists());
}

/// Returns a tar header that announces `size` bytes.
fn tar_header(kind: tar::EntryType, name: &str, size: u64) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_path(name).unwrap();
    header.set_size(size);
    header.set_cksum();
    header.as_bytes().to_vec()
}

#[tokio::test]
async fn restore_refuses_archive_that_expands_beyond_its_limits() {
    use std::io::Write;
    use tar::EntryType::{GNULongName, Regular};

    let temp = tempfile::tempdir().unwrap();
    let long_name = [tar_header(GNULongName, "name", 1 << 40), vec![b'x'; 1 << 20]].concat();
    for (tar, expected) in [
        (long_name, "a file's headers exceed 64 KiB"),
        (tar_header(Regular, "huge", 1 << 60), "the backup's huge needs 1099511627776 MiB"),
        (
            tar_header(Regular, manifest::MANIFEST_FILE, 0).repeat(17_000),
            "more files than its manifest can list",
        ),
        (vec![0; 17 << 20], "larger than the limit of 16 MiB"),
    ] {
        let file = temp.path().join("backup");
        let mut gzip =
            flate2::write::GzEncoder::new(File::create(&file).unwrap(), flate2::Compression::fast());
        gzip.write_all(&tar).unwrap();
        gzip.finish().unwrap();

        let error = Restore::stage(&file, temp.path(), &RestoreConfig::new(now())).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
