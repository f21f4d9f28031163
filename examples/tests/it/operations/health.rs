//! Causes faults, and checks that `cluster status`, the Events and the metrics report them until they end.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use test_support::require_programs;

use super::machine::{CommandOutput, MachineFixture, assert_fails_with, wait_until};

async fn machine() -> Option<MachineFixture> {
    if require_programs(&["curl"]) { MachineFixture::new().await } else { None }
}

fn metrics(machine: &MachineFixture) -> String {
    machine.shell("curl -sk https://127.0.0.1:10263/metrics").unwrap_or_default()
}

async fn wait_for_event(machine: &MachineFixture, reason: &str) {
    let list = format!("get events -o name --field-selector reason={reason}");
    wait_until(|| machine.kubectl(&list).is_ok_and(|names| !names.is_empty())).await;
}

/// Waits until the status and the metric report a fault, and returns the status's error.
async fn wait_for_fault(machine: &MachineFixture, reason: &str) -> String {
    let series = format!("reason=\"{reason}\",severity=\"error\"}} 1");
    wait_until(|| metrics(machine).contains(&series)).await;
    let error = machine.cluster("status").unwrap_err();
    assert!(error.contains(&format!("({reason})\n")) && error.contains("remedy: "), "{error}");
    error
}

async fn wait_for_end(machine: &MachineFixture, reason: &str) {
    wait_until(|| machine.cluster("status").is_ok()).await;
    wait_for_event(machine, &format!("{reason}Resolved")).await;
    assert!(metrics(machine).contains(&format!("reason=\"{reason}\",severity=\"error\"}} 0")));
}

fn create_large_object(machine: &MachineFixture) -> CommandOutput {
    let metadata = json!({"generateName": "filler-", "labels": {"filler": "true"}});
    machine.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "x".repeat(900_000)}}))
}

#[tokio::test]
async fn healthy_status_shows_build_and_store_size() {
    let Some(mut machine) = machine().await else { return };
    machine.start("--node-name n").await;
    wait_until(|| machine.kubectl("get node n -o yaml").unwrap().contains("cluster.local/health")).await;
    let status: Value = serde_json::from_str(&machine.cluster("status -o json").unwrap()).unwrap();
    assert_eq!((&status["healthy"], &status["conditions"]), (&json!(true), &json!([])));
    assert!(status["machines"][0]["build"].as_str().unwrap().starts_with(env!("CARGO_PKG_VERSION")));
    assert!(status["store"]["sizeBytes"].as_u64() > Some(0));
    assert_eq!(status["store"]["quotaBytes"], kube_store::Config::default().quota());
    assert!(machine.cluster("status").unwrap().contains(" MiB of "));
    assert!(metrics(&machine).contains("\ncluster_backup_last_success_timestamp_seconds 0\n"));

    let page = |path: &str| machine.kubectl(&format!("get --raw {path}")).unwrap();
    assert!(!page("/metrics").contains("apiserver_storage_size_bytes{storage_cluster_id=\"etcd-0\"} 0\n"));
    assert!(page("/api/v1/nodes/n/proxy/metrics/cadvisor").contains("\nmachine_memory_bytes "));
    let kubelet = page("/api/v1/nodes/n/proxy/metrics");
    for name in ["process_cpu_seconds_total ", "go_goroutines ", "rest_client_requests_total{"] {
        assert!(kubelet.contains(&format!("\n{name}")), "{name}");
    }
    machine.stop().await;
    assert_fails_with(machine.cluster("status"), "(ProcessStopped)");
}

#[tokio::test]
async fn failing_backups_and_addons_fail_status_until_repaired() {
    let Some(mut machine) = machine().await else { return };
    machine.shell("touch blocked && mkdir addons && echo 'kind: [' >addons/broken.yaml").unwrap();
    machine.start("--backup-interval 1s --backup-dir blocked/backups --addons-dir addons").await;
    assert!(wait_for_fault(&machine, "BackupFailed").await.contains("blocked"));
    assert!(wait_for_fault(&machine, "AddonFailed").await.contains("broken.yaml"));
    wait_for_event(&machine, "BackupFailed").await;
    wait_for_event(&machine, "AddonFailed").await;
    machine.shell("rm blocked addons/broken.yaml").unwrap();
    wait_for_end(&machine, "BackupFailed").await;
    wait_for_end(&machine, "AddonFailed").await;
}

#[tokio::test]
async fn store_at_quota_fails_status_and_still_records_event() {
    let Some(mut machine) = machine().await else { return };
    machine.start("--store-quota 16Mi").await;
    (0..10).for_each(|_| _ = create_large_object(&machine).unwrap());
    machine.start("--store-quota 8Mi").await;
    assert!(wait_for_fault(&machine, "StoreQuotaExceeded").await.contains("of its 8.0 MiB"));
    wait_for_event(&machine, "StoreQuotaExceeded").await;
    machine.kubectl("delete configmaps -l filler").unwrap();
    wait_for_end(&machine, "StoreQuotaExceeded").await;
}

/// A small file system that is unmounted when this is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Self {
        fs::create_dir(&path).unwrap();
        let options = ["-t", "tmpfs", "-o", "size=40m,mode=700", "small"];
        assert!(Command::new("mount").args(options).arg(&path).status().unwrap().success());
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test]
async fn as_root_full_disk_fails_status_and_is_recorded_afterwards() {
    let Some(mut machine) = machine().await else { return };
    let _disk = SmallDisk::mount(machine.path("data"));
    machine.start("--node-name n").await;
    wait_until(|| !metrics(&machine).is_empty()).await;
    assert_fails_with(machine.shell("cat /dev/zero >data/filler"), "No space left");
    wait_until(|| create_large_object(&machine).is_err()).await;
    assert!(wait_for_fault(&machine, "StoreWritesFailing").await.contains("(DiskFull)"));
    let live = machine.kubectl("get --raw /api/v1/nodes/n/proxy/healthz/machine").unwrap();
    assert!(live.contains("StoreWritesFailing"), "{live}");
    fs::remove_file(machine.path("data/filler")).unwrap();
    wait_for_event(&machine, "StoreWritesFailing").await;
    wait_for_event(&machine, "DiskFullResolved").await;
}
