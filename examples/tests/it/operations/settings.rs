use super::machine::{Machine, assert_refused, until};

#[tokio::test]
async fn cluster_wide_setting_outlives_its_machine_and_is_reset_by_its_owner() {
    let Some(mut machine) = Machine::new().await else { return };
    machine.start("--node-name one --disable local-storage").await;
    machine.cluster("backup file.tar.gz").unwrap();
    machine.start("").await;
    assert!(machine.log().contains("--disable is reset") && machine.has("storageclass/local-path"));

    machine.stop().await;
    machine.data_dir = "other";
    machine.cluster("restore file.tar.gz").unwrap();
    machine.start("--node-name two --ingress-class nginx").await;
    assert!(!machine.has("storageclass/local-path") && machine.has("ingressclass/nginx"));
}

#[tokio::test]
async fn version_is_raised_while_the_cluster_runs() {
    let Some(mut machine) = Machine::new().await else { return };
    let version = |machine: &Machine| machine.kubectl("get --raw /version").unwrap_or_default();
    machine.start("--emulated-version 1.35").await;
    assert!(machine.cluster("raise-version 1.37 --dry-run").unwrap().contains("store the version 1.37"));
    assert!(version(&machine).contains("v1.35.") && machine.cluster("backup list").unwrap().is_empty());
    machine.cluster("raise-version 1.37").unwrap();
    assert!(version(&machine).contains("v1.37."));
    until(|| machine.log().matches("Ctrl-C").count() == 2).await;
    assert_refused(machine.cluster("raise-version 1.36"), "never lowered");
}
