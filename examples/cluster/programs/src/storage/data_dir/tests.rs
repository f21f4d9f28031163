use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use tempfile::TempDir;

use super::{DataDir, DataDirRecord, Removal};
use crate::storage::state_dir::make_private;

const STATE: &str = r#"state.json={"format":3,"version":"0.1.1","hasStore":true}"#;
const BACKUP: &str = "backups/manual-n-20260102T030405Z.tar.gz";

/// Writes files that are given as `PATH` or `PATH=CONTENT`.
fn write(dir: &Path, files: &str) {
    for file in files.split_whitespace() {
        let (name, content) = file.split_once('=').unwrap_or((file, "mine"));
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

fn dir_with(mode: u32, files: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
    write(dir.path(), files);
    dir
}

fn mode(dir: &TempDir) -> u32 {
    dir.path().metadata().unwrap().mode() & 0o777
}

/// Simulates a start that creates `files`.
fn start(dir: &Path, files: &str) {
    let data_dir = DataDir::inspect(dir).unwrap();
    data_dir.make_private().unwrap();
    data_dir.claim().unwrap();
    write(dir, files);
    data_dir.record_created();
}

#[track_caller]
fn assert_files(dir: &Path, kept: &str, deleted: &str) {
    let exists = |file: &str| dir.join(file.split('=').next().unwrap()).exists();
    kept.split_whitespace().for_each(|file| assert!(exists(file), "{file} is gone"));
    deleted.split_whitespace().for_each(|file| assert!(!exists(file), "{file} is left"));
}

#[test]
fn first_start_refuses_collisions_and_lockouts() {
    for (before, files, other) in [
        (0o700, "tmp/thesis/draft", "tmp/thesis"),
        (0o700, "config.yaml downloads/invoice", "downloads/invoice"),
        (0o700, "logs/app.log", "logs/app.log"),
        (0o700, "store/orders.log", "store/orders.log"),
        (0o700, "run/netns/blue", "run/netns/blue"),
        (0o700, r#"state.json={"format":1,"version":"2"}"#, "state.json"),
        (0o700, "version=1.35", "version"),
        (0o700, "pki/ca.crt admin.kubeconfig=client-certificate", "admin.kubeconfig"),
        (0o700, "manifests/etcd.yaml", "manifests/etcd.yaml"),
        (0o700, "lock=4711", "lock"),
        (0o700, "network", "network"),
        (0o755, "config.yaml photos/cat", "photos"),
        (0o755, "app.log", "app.log"),
        (0o755, "images/cat.jpg", "images/cat.jpg"),
        (0o750, "backups/shop.sql", "backups/shop.sql"),
        (0o755, "lock= kubelet/a dpkg/status", "dpkg"),
    ] {
        let dir = dir_with(before, files);
        let error = DataDir::inspect(dir.path()).unwrap().open().expect_err(files).to_string();

        assert!(error.contains(&format!("({other})")) && !error.contains("chmod"), "{error}");
        assert_eq!(mode(&dir), before);
        assert_files(dir.path(), files, "data-dir.json");
    }
}

#[test]
fn first_start_accepts_prepared_files_and_never_deletes_them() {
    for (before, files) in [
        (0o755, "config.yaml audit-policy.yaml registries.yaml"),
        (0o755, "config.yaml~ .config.yaml.swp #config.yaml# Registries.yml lost+found/1"),
        (0o755, "addons/a/b.yaml manifests/web.yaml images/a.tar images/b.tar.zst images/c/oci-layout"),
        (0o755, "pki/ca.crt pki/ca.key kubelet/seccomp/a.json store/lost+found/1"),
        (0o755, "volumes/pvc-00000000-0000-0000-0000-000000000000/table"),
        (0o755, BACKUP),
        (0o755, "config.yaml=token-auth-file=data/tokens.csv tokens.csv"),
        (0o755, &format!("images/app={:0>262}", "ustar")),
        (0o700, "photos/cat backups/shop.sql volumes/db/table containers/storage"),
    ] {
        let dir = dir_with(before, files);
        let own = "pki/sa.key store/00000001.log network/unknown node.json volumes/..web= volumes/web/a";
        start(dir.path(), own);
        assert_eq!(mode(&dir), 0o700);

        Removal::all(dir.path()).run().unwrap();
        assert_files(dir.path(), files, own);
    }
}

#[test]
fn removal_keeps_files_that_a_user_added_later() {
    let dir = dir_with(0o700, "");
    start(dir.path(), BACKUP);
    let mine = "backups/shop.sql tmp/a network/plan volumes/db/a left-photos/a audit.log notes.kept-until";
    write(dir.path(), mine);
    start(dir.path(), ".audit.log.kept-until");

    Removal::all(dir.path()).run().unwrap();
    assert_files(dir.path(), mine, &format!("{BACKUP} .audit.log.kept-until data-dir.json"));
}

#[test]
fn removal_deletes_kept_namespaces_and_deleted_volumes() {
    let mine = "backups/namespaces/shop.tar.gz";
    let own = "backups/namespaces/my-shop-20260102T030405Z-0a1b2c3d.tar.gz.age volumes/.kube-trash/1-pvc-a/data/table";
    let dir = dir_with(0o700, mine);
    start(dir.path(), own);

    Removal::all(dir.path()).run().unwrap();
    assert_files(dir.path(), mine, own);
}

#[test]
fn removal_keeps_user_files_with_generated_names() {
    let mine = "manifests/etcd.yaml pki/encryption.yaml .restore-points/.staging backups/.partial-backup/a";
    let own = "manifests/kube-scheduler.yaml=cluster.local/program .restore-a1B2c3/.staging=kube-cluster";
    let dir = dir_with(0o700, &format!("{STATE} {mine} {own}"));

    Removal::all(dir.path()).run().unwrap();
    assert_files(dir.path(), mine, own);
}

#[test]
fn removal_deletes_saved_copy_of_commented_manifest() {
    let mine = "manifests/etcd-commented.yaml.old";
    let own = "manifests/kube-apiserver-commented.yaml.old";
    let dir = dir_with(0o700, &format!("{STATE} {mine} {own}=cluster.local/program"));

    Removal::all(dir.path()).run().unwrap();
    assert_files(dir.path(), mine, own);
}

#[test]
fn removal_deletes_only_the_generated_encryption_configuration() {
    for (provider, is_kept) in [("secretbox", false), ("aescbc", true)] {
        let keys = serde_json::json!({provider: {"keys": [{"name": "key-1", "secret": "c2VjcmV0"}]}});
        let configuration = serde_json::json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [keys, {"identity": {}}]}],
        });
        let dir = dir_with(0o700, &format!("{STATE} pki/encryption.yaml={configuration}"));

        Removal::all(dir.path()).run().unwrap();
        assert_eq!(dir.path().join("pki/encryption.yaml").exists(), is_kept, "{provider}");
    }
}

#[test]
fn earlier_releases_data_dir_loses_only_files_of_own_format() {
    let mine = "tmp/a downloads/a backups/a logs/a pki/shop.key store/a addons/a.yaml settings.json version";
    let own = format!("{STATE} {BACKUP} lock= pki/ca.key store/00000001.log left-a1B2c3/pki/ca.crt");
    for is_started in [false, true] {
        let dir = dir_with(0o700, &format!("{mine} {own}"));
        if is_started {
            start(dir.path(), "");
        }

        Removal::all(dir.path()).run().unwrap();
        assert_files(dir.path(), mine, &own);
    }
}

#[test]
fn data_dir_record_is_written_only_when_it_changes() {
    let parent = dir_with(0o700, "");
    let [first, moved] = ["first", "moved"].map(|name| parent.path().join(name));
    let inode = || first.join("data-dir.json").metadata().unwrap().ino();
    start(&first, "pki/ca.key");
    fs::hard_link(first.join("data-dir.json"), parent.path().join("keeps-the-inode")).unwrap();

    let before = inode();
    start(&first, "");
    assert_eq!(inode(), before);

    let id = DataDirRecord::read(&first).unwrap().id;
    fs::rename(&first, &moved).unwrap();
    start(&moved, "");
    let record = DataDirRecord::read(&moved).unwrap();
    assert!(record.id == id && record.path.ends_with("moved"));
}

#[test]
fn damaged_data_dir_record_is_replaced() {
    let dir = dir_with(0o700, &format!("{STATE} data-dir.json="));
    start(dir.path(), "");
    assert!(DataDirRecord::read(dir.path()).is_some());
}

#[test]
fn removal_of_linked_store_spares_foreign_files_of_its_target() {
    let dir = dir_with(0o700, "");
    let disk = dir_with(0o700, "00000001.log notes");
    let store = dir.path().join("store");
    start(dir.path(), "store/00000001.log");
    fs::remove_dir_all(&store).unwrap();
    symlink(disk.path(), &store).unwrap();
    assert!(Removal::all(dir.path()).paths().all(|path| path.parent() == Some(dir.path())));

    Removal::below(dir.path(), &["store"]).run().unwrap();
    assert_files(dir.path(), "store/notes", "store/00000001.log");
}

#[test]
fn component_dir_is_recognized_by_content() {
    for (files, is_accepted) in [
        ("config.yaml=kind:KubeletConfiguration vendor-state/a", true),
        ("pods/00000000-0000-0000-0000-000000000000/etc-hosts vendor-state/a", true),
        ("kubeconfig ca.crt pki/kubelet.crt plugins_registry/a kubeadm-flags.env", true),
        ("00000001.log lock= fixtures/client/cert.pem", true),
        ("logs/app.log", false),
        ("pods/peas photos/cat", false),
        ("member/list config.yaml photos/cat", false),
    ] {
        let dir = dir_with(0o755, files);
        assert_eq!(make_private(dir.path()).is_ok(), is_accepted, "{files}");
        assert_eq!(mode(&dir), if is_accepted { 0o700 } else { 0o755 });
    }
}

#[test]
fn removal_keeps_user_files_that_were_set_aside() {
    for name in ["left-a1B2c3", "replaced-20260102T030405Z-a1B2c3"] {
        let dir = dir_with(0o700, "pki/ca.crt pki/ca.key");
        start(dir.path(), "store/00000001.log");
        let aside = dir.path().join(name);
        let mine = "pki/ca.crt pki/ca.key pki/shop.key store/notes config.yaml addons/a.yaml";
        let own = "pki/sa.key pki/etcd/ca.key store/00000001.log ranges.json manifests/etcd.yaml.old=cluster.local/program";
        write(&aside, &format!("{mine} {own}"));

        Removal::all(dir.path()).run().unwrap();
        assert_files(&aside, mine, own);
        DataDir::inspect(dir.path()).unwrap().check().expect("a new cluster can start there");
    }
}

#[test]
fn first_releases_data_dir_is_recognized_without_store_or_images() {
    for (files, is_ours) in [
        ("", false),
        ("admin.kubeconfig=another-ca", false),
        ("admin.kubeconfig=bWluZQ==", true),
        ("kubelet/pods/00000000-0000-0000-0000-000000000000/etc-hosts", true),
    ] {
        let dir =
            dir_with(0o755, &format!("pki/ca.crt pki/admin.crt pki/apiserver-kubelet-client.crt {files}"));
        assert_eq!(DataDir::inspect(dir.path()).unwrap().is_ours(), is_ours, "{files}");
    }
}
