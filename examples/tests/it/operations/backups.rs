use std::fs;

use serde_json::json;

use super::machine::{MachineFixture, assert_fails_with, wait_until};

#[tokio::test]
async fn backup_does_not_treat_subcommand_as_file_name() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.cluster("backup").unwrap();
    assert!(machine.cluster("backup list").unwrap().contains("backups/manual-"));
    assert_fails_with(machine.cluster("backup restore"), "write ./restore");
    assert!(!machine.path("list").exists() && !machine.path("restore").exists());
}

#[tokio::test]
async fn restore_validates_cidrs_before_replacing_store() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("--service-cidr 10.43.0.0/16").await;
    machine.cluster("backup all.tar.gz").unwrap();
    // Simulates the etcd snapshot of an upstream cluster that does not record its service CIDR.
    for key in ["core/configmaps/kube-system/kubeadm-config", "networking.k8s.io/servicecidrs/kubernetes"] {
        wait_until(|| machine.etcdctl(&format!("del /registry/{key}")).unwrap() == "1\n").await;
    }
    machine.etcdctl("snapshot save bare.db").unwrap();
    machine.stop().await;

    let files = |machine: &MachineFixture| {
        machine.shell("ls -A data && cat data/store/* data/ranges.json | cksum").unwrap()
    };
    let before = files(&machine);
    assert_fails_with(machine.cluster("restore --dry-run bare.db"), "--service-cidr");
    assert_fails_with(machine.cluster("restore bare.db"), "--service-cidr");
    assert_eq!(files(&machine), before);
    machine.cluster("restore bare.db --service-cidr 10.43.0.0/16").unwrap();

    machine.data_dir = "new";
    machine.shell("ip address add 10.43.7.1/24 dev eth0").unwrap();
    assert_fails_with(machine.cluster("restore all.tar.gz"), "overlaps this machine's");
    assert!(!machine.path("new").exists());
}

#[tokio::test]
async fn kubeconfig_after_restore_rejects_pre_restore_api_server() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.cluster("backup all.tar.gz").unwrap();
    machine.stop().await;
    machine.data_dir = "new";
    machine.cluster("restore all.tar.gz").unwrap();
    machine.shell("cd new && mkdir .restore-killed .restore-mine00").unwrap();
    fs::write(machine.path("new/.restore-killed/.staging"), "kube-cluster staging directory\n").unwrap();
    machine.start("").await;
    assert!(!machine.path("new/.restore-killed").exists() && machine.path("new/.restore-mine00").exists());
    machine.kubectl("get nodes").unwrap();
    machine.kubectl("get nodes --kubeconfig data/admin.kubeconfig").expect("earlier kubeconfigs stay valid");

    // The fencing name outlives the loss of its record.
    fs::remove_file(machine.path("new/pki/recoveries.json")).unwrap();
    machine.start("").await;

    machine.data_dir = "data";
    machine.start("").await;
    assert_fails_with(
        machine.kubectl("get nodes --kubeconfig new/admin.kubeconfig"),
        ".recovery.kubernetes.default.svc",
    );
}

#[tokio::test]
async fn restore_dry_run_prints_steps_while_cluster_runs() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.cluster("backup all.tar.gz").unwrap();
    fs::create_dir_all(machine.path("data/volumes/pvc-later")).unwrap();
    let output = machine.cluster("restore --dry-run all.tar.gz").unwrap();
    for expected in ["can be restored", "install the restored files", "volumes/pvc-later", "stop it before"] {
        assert!(output.contains(expected), "{output} lacks {expected}");
    }
}

#[tokio::test]
async fn restore_of_joined_machine_starts_and_lists_local_volumes() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("--node-name lost").await;
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["lost"]}]});
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/srv/a"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    machine
        .create(
            &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "a"}, "spec": spec}),
        )
        .unwrap();
    let config = "address: 192.0.2.11\ncontrol-plane: true\nnode-ip: 192.0.2.12\nnode-label: [from=backup]\n";
    fs::write(machine.path("data/config.yaml"), config).unwrap();
    machine.cluster("backup all.tar.gz").unwrap();
    machine.stop().await;
    machine.data_dir = "new";
    let output = machine.cluster("restore all.tar.gz").unwrap();
    assert!(output.contains("--node-name lost") && output.contains("a  /srv/a"), "{output}");
    machine.start("--node-name new").await;
    assert!(machine.kubectl("get nodes -l from=backup -o wide").unwrap().contains("192.0.2.10"));
}

#[tokio::test]
async fn backup_to_another_disk_succeeds_while_data_disk_is_full() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.stop().await;
    machine.shell("rm -f data/store/kube-store.spare.*").unwrap();
    let script = format!(
        "mkdir full && mount -t tmpfs -o size=16m,mode=700 tmpfs full && cp -a data/. full && ! cat /dev/zero > full/filler \
         && {} backup ./saved --data-dir full",
        env!("CARGO_BIN_EXE_cluster")
    );
    assert!(
        machine
            .shell(&format!("unshare --mount sh -c '{script}'"))
            .unwrap()
            .contains("is written and verified")
    );
}

#[tokio::test]
async fn backup_keeps_foreign_files_that_are_named_like_its_own() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    let names =
        "scheduled-n-20200101T000000Z.tar.gz/notes scheduled-n-20200102T000000Z.tar.gz .partial-a1B2c3";
    let create = "mkdir -p $(dirname $name) && echo notes >$name && touch -d 2020-01-01 $name";
    machine.shell(&format!("mkdir shared && cd shared && for name in {names}; do {create}; done")).unwrap();

    machine.start("--node-name n --backup-dir shared --backup-interval 1s --backup-retention 1").await;
    wait_until(|| machine.log().contains("deleted an expired backup")).await;
    assert_eq!(machine.shell(&format!("cd shared && cat {names}")).unwrap(), "notes\n".repeat(3));
}
