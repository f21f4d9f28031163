use super::machine::{MachineFixture, assert_fails_with, wait_until};

#[tokio::test]
async fn cluster_wide_setting_survives_restore_and_resets_when_flag_is_removed() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("--node-name one --disable local-storage").await;
    machine.cluster("backup file.tar.gz").unwrap();
    machine.start("").await;
    assert!(machine.log().contains("--disable is reset") && machine.has_object("storageclass/local-path"));

    machine.stop().await;
    machine.data_dir = "other";
    machine.cluster("restore file.tar.gz").unwrap();
    machine.start("--node-name two --ingress-class nginx").await;
    assert!(!machine.has_object("storageclass/local-path") && machine.has_object("ingressclass/nginx"));
}

#[tokio::test]
async fn raise_version_upgrades_running_cluster_and_rejects_downgrade() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    let version = |machine: &MachineFixture| machine.kubectl("get --raw /version").unwrap_or_default();
    machine.start("--emulated-version 1.35").await;
    assert!(machine.cluster("raise-version 1.37 --dry-run").unwrap().contains("store the version 1.37"));
    assert!(version(&machine).contains("v1.35.") && machine.cluster("backup list").unwrap().is_empty());
    machine.cluster("raise-version 1.37").unwrap();
    assert!(version(&machine).contains("v1.37."));
    wait_until(|| machine.log().matches("Ctrl-C").count() == 2).await;
    assert_fails_with(machine.cluster("raise-version 1.36"), "never lowered");
}
