use std::fs;

use serde_json::json;

use super::machine::{Machine, assert_refused, until};

#[tokio::test]
async fn backup_takes_no_subcommand_for_a_file_name() {
    let Some(mut machine) = Machine::new().await else { return };
    machine.start("").await;
    machine.cluster("backup").unwrap();
    assert!(machine.cluster("backup list").unwrap().contains("backups/manual-"));
    assert_refused(machine.cluster("backup restore"), "write ./restore");
    assert!(!machine.path("list").exists() && !machine.path("restore").exists());
}

#[tokio::test]
async fn restore_checks_the_ranges_before_it_replaces_the_store() {
    let Some(mut machine) = Machine::new().await else { return };
    machine.start("--service-cidr 10.43.0.0/16").await;
    machine.cluster("backup all.tar.gz").unwrap();
    // As the snapshot of a stock cluster that records its range nowhere.
    for key in ["core/configmaps/kube-system/kubeadm-config", "networking.k8s.io/servicecidrs/kubernetes"] {
        until(|| machine.etcdctl(&format!("del /registry/{key}")).unwrap() == "1\n").await;
    }
    machine.etcdctl("snapshot save bare.db").unwrap();
    machine.stop().await;

    let files =
        |machine: &Machine| machine.shell("ls -A data && cat data/store/* data/ranges.json | cksum").unwrap();
    let before = files(&machine);
    assert_refused(machine.cluster("restore --dry-run bare.db"), "--service-cidr");
    assert_refused(machine.cluster("restore bare.db"), "--service-cidr");
    assert_eq!(files(&machine), before);
    machine.cluster("restore bare.db --service-cidr 10.43.0.0/16").unwrap();

    machine.data_dir = "new";
    machine.shell("ip address add 10.43.7.1/24 dev eth0").unwrap();
    assert_refused(machine.cluster("restore all.tar.gz"), "overlaps this machine's");
    assert!(!machine.path("new").exists());
}

#[tokio::test]
async fn kubeconfig_of_a_restored_cluster_refuses_the_former_api_server() {
    let Some(mut machine) = Machine::new().await else { return };
    machine.start("").await;
    machine.cluster("backup all.tar.gz").unwrap();
    machine.stop().await;
    machine.data_dir = "new";
    machine.cluster("restore all.tar.gz").unwrap();
    fs::create_dir(machine.path("new/.restore-killed")).unwrap();
    machine.start("").await;
    assert!(!machine.path("new/.restore-killed").exists());
    machine.kubectl("get nodes").unwrap();
    machine.kubectl("get nodes --kubeconfig data/admin.kubeconfig").expect("earlier kubeconfigs stay valid");

    machine.data_dir = "data";
    machine.start("").await;
    assert_refused(
        machine.kubectl("get nodes --kubeconfig new/admin.kubeconfig"),
        ".recovery.kubernetes.default.svc",
    );
}

#[tokio::test]
async fn restore_dry_run_shows_the_steps_beside_a_running_cluster() {
    let Some(mut machine) = Machine::new().await else { return };
    machine.start("").await;
    machine.cluster("backup all.tar.gz").unwrap();
    fs::create_dir_all(machine.path("data/volumes/pvc-later")).unwrap();
    let output = machine.cluster("restore --dry-run all.tar.gz").unwrap();
    for expected in ["can be restored", "install the restored files", "volumes/pvc-later", "stop it before"] {
        assert!(output.contains(expected), "{output} lacks {expected}");
    }
}

#[tokio::test]
async fn backup_of_a_joined_machine_starts_on_a_new_one_and_names_its_volumes() {
    let Some(mut machine) = Machine::new().await else { return };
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
