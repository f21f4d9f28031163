use serde_json::Value;

use super::machine::{MachineFixture, assert_fails_with, wait_until};

#[tokio::test]
async fn healthy_start_and_restart_log_no_warning_and_record_no_warning_event() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    for _ in 0..2 {
        // The disk of the test's machine may be nearly full.
        machine.start("--eviction-hard nodefs.available<1Mi --image-gc-high-threshold 100").await;
        assert_eq!(machine.kubectl("get events -A -o name --field-selector type=Warning").unwrap(), "");
        assert!(!machine.log().contains("WARN"));
    }
}

#[tokio::test]
async fn json_log_from_config_file_has_only_objects_and_reports_backups() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.shell("mkdir data && echo 'log-format: json' > data/config.yaml").unwrap();
    machine.start("--backup-interval 1s --backup-retention 1").await;
    wait_until(|| machine.log().contains("deleted an expired backup")).await;
    machine.stop().await;
    let lines =
        Vec::from_iter(machine.log().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    assert!(lines.iter().any(|line| line["level"] == "info" && line["msg"] == "took a scheduled backup"));
    assert!(!machine.cluster("backup --list").unwrap().contains('{'));
}

#[tokio::test]
async fn corrupt_store_is_reported_with_file_and_remedy() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.stop().await;
    machine.shell("truncate -s 4096 data/store/*.log").unwrap();
    for command in ["--runtime=fake", "backup"] {
        assert_fails_with(
            machine.cluster(command),
            ".log is truncated; check the disk, and run `cluster restore",
        );
    }
}
