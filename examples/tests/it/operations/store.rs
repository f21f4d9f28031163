use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::machine::{CommandOutput, MachineFixture, assert_fails_with, wait_until};

fn create_config_map(machine: &MachineFixture, namespace: &str, bytes: usize) -> CommandOutput {
    let metadata = json!({"generateName": "filler-", "namespace": namespace});
    machine.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "x".repeat(bytes)}}))
}

#[tokio::test]
async fn store_over_quota_restarts_and_recovers_after_deletes() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("--store-quota 16Mi").await;
    machine.kubectl("create namespace full").unwrap();
    (0..10).for_each(|_| _ = create_config_map(&machine, "full", 900_000).unwrap());

    machine.start("--store-quota 8Mi").await;
    assert!(machine.log().contains(" is Ready"));
    assert_fails_with(create_config_map(&machine, "default", 1), "of 8388608 bytes are used");
    wait_until(|| machine.log().contains("raise --store-quota")).await;
    machine.kubectl("delete namespace full --wait=false").unwrap();
    wait_until(|| create_config_map(&machine, "default", 900_000).is_ok()).await;
}

#[tokio::test]
async fn etcdctl_supports_del_compact_defrag_and_alarm_disarm() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.etcdctl("put /mine/a 1").unwrap();
    machine.etcdctl("put /mine/b 2").unwrap();
    assert_eq!(machine.etcdctl("del /mine/ --prefix").unwrap(), "2\n");
    let read: Value = serde_json::from_str(&machine.etcdctl("get /mine/a -w json").unwrap()).unwrap();
    let revision = read["header"]["revision"].as_str().unwrap();
    assert_eq!(
        machine.etcdctl(&format!("compact {revision}")).unwrap(),
        format!("compacted revision {revision}\n")
    );
    assert_fails_with(machine.etcdctl(&format!("compaction {revision}")), "has been compacted");
    assert!(machine.etcdctl("defrag").unwrap().starts_with("Finished defragmenting"));

    if test_support::require_programs(&["curl"]) {
        let raise = r#"{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": "1"}"#;
        machine.shell(&format!("curl -sf --unix-socket data/etcd/etcd.sock http://localhost/v3/maintenance/alarm -d '{raise}'")).unwrap();
        for command in ["alarm list", "alarm disarm"] {
            assert_eq!(machine.etcdctl(command).unwrap(), "memberID:1 alarm:CORRUPT \n");
        }
        assert_eq!(machine.etcdctl("alarm list").unwrap(), "");
    }
}

#[tokio::test]
async fn encryption_enable_and_rotate_erase_old_revisions_from_disk() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    let count = |text: &str| {
        machine.shell(&format!("cat data/store/*.log | grep -acF '{text}' || [ $? = 1 ]")).unwrap()
    };
    let stored = STANDARD.encode("correct-horse-battery");
    for name in ["kept", "deleted"] {
        machine
            .kubectl(&format!("create secret generic {name} --from-literal=password=correct-horse-battery"))
            .unwrap();
    }
    machine.kubectl("delete secret deleted").unwrap();
    assert_ne!(count(&stored), "0\n");
    machine.cluster("encryption enable").unwrap();
    assert_eq!(count(&stored), "0\n");

    let value = machine.etcdctl("get /registry/core/secrets/default/kept --print-value-only").unwrap();
    let old_key = value.split_inclusive(':').take(5).collect::<String>();
    assert_ne!(count(&old_key), "0\n", "{old_key}");
    machine.cluster("encryption rotate").unwrap();
    assert_eq!(count(&old_key), "0\n");
    assert!(machine.kubectl("get secret kept -o yaml").unwrap().contains(&stored));

    machine.stop().await;
    machine.shell("rm data/pki/encryption-keys.json").unwrap();
    machine.start("").await;
    assert!(machine.kubectl("get secret kept -o yaml").unwrap().contains(&stored));
    wait_until(|| machine.path("data/pki/encryption-keys.json").exists()).await;
}

/// A small file system that holds the data directory, and is unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a disk that is too small for the store's spare files.
    fn mount(machine: &mut MachineFixture) -> Self {
        Self::mount_with_size(machine, "48m")
    }

    fn mount_with_size(machine: &mut MachineFixture, size: &str) -> Self {
        machine.shell(&format!("mkdir disk && mount -t tmpfs -o size={size} none disk")).unwrap();
        machine.data_dir = "disk/data";
        Self(machine.path("disk"))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

fn fill_disk(machine: &MachineFixture) {
    machine.shell("cat /dev/zero >>disk/filler").unwrap_err();
}

#[tokio::test]
async fn full_disk_allows_start_with_and_without_reserve() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    let _disk = SmallDisk::mount(&mut machine);
    machine.start("").await;
    wait_until(|| machine.path("disk/data/store/kube-store.reserve").exists()).await;
    fill_disk(&machine);
    wait_until(|| create_config_map(&machine, "default", 900_000).is_err()).await;
    machine.stop().await;

    fill_disk(&machine);
    machine.start("").await;
    create_config_map(&machine, "default", 900_000).expect("the reserve makes room for a segment");
    machine.stop().await;

    // A start would free the preallocated segment.
    machine.shell("grep -L /registry disk/data/store/*.log | xargs -r rm").unwrap();
    machine.shell(r#"sed -i 's/"program": "/&older/' disk/data/state.json"#).unwrap();
    fill_disk(&machine);
    machine.start("--backup-retention 0").await;
    machine.kubectl("get nodes").unwrap();
}

#[tokio::test]
async fn full_disk_leaves_the_store_its_spare_files() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    let _disk = SmallDisk::mount_with_size(&mut machine, "256m");
    machine.start("").await;
    wait_until(|| machine.path("disk/data/store/kube-store.spare.3").exists()).await;

    for _ in 0..10 {
        fill_disk(&machine);
        create_config_map(&machine, "kube-public", 900_000).unwrap();
        machine.kubectl("delete configmaps --all -n kube-public").unwrap();
    }
}

#[tokio::test]
async fn full_disk_postpones_changed_setting() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    let _disk = SmallDisk::mount(&mut machine);
    machine.start("").await;
    fill_disk(&machine);

    let edit = "sed -E 's/(imageGCHighThresholdPercent[^0-9]+)85/\\190/'";
    let get = "kubectl -n kube-system get configmap kubelet-config -o json";
    machine.shell(&format!("{get} | {edit} | kubectl replace --validate=false -f -")).unwrap();
    wait_until(|| machine.log().contains("apply the cluster's changed settings")).await;
    machine.kubectl("get nodes").unwrap();

    machine.shell("rm disk/filler").unwrap();
    wait_until(|| machine.log().matches("Ctrl-C").count() == 2).await;
}
