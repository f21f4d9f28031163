//! Tests of SELinux context mounts, with a fake host.

use super::super::selinux::{SeLinuxHost, read_file_label};
use super::csi::{CsiFixture, csi_fixture};
use super::persistent::pod_with_pvc;
use super::*;

const CONTEXT: &str = r#"context="system_u:object_r:container_file_t:s0:c1,c2""#;

async fn selinux_node(minor: u32, is_supported: bool, mode: &str) -> CsiFixture {
    let mut fixture =
        csi_fixture(json!({"seLinuxMount": is_supported}), json!({"accessModes": [mode]})).await;
    fixture.volumes.selinux = SeLinuxHost::fake(minor);
    fixture
}

fn labelled_pod(name: &str, level: &str, policy: Option<&str>) -> Pod {
    let mut pod = json!(pod_with_pvc(name, "one"));
    pod["spec"]["securityContext"] =
        json!({"seLinuxOptions": {"level": level}, "seLinuxChangePolicy": policy});
    serde_json::from_value(pod).unwrap()
}

#[tokio::test]
async fn context_mount_depends_on_driver_policy_access_mode_and_version() {
    for (minor, is_supported, mode, level, policy, has_context) in [
        (35, true, "ReadWriteOncePod", "s0:c1,c2", None, true),
        (36, true, "ReadWriteOnce", "s0:c1,c2", None, false),
        (37, true, "ReadWriteMany", "s0:c1,c2", None, true),
        (37, true, "ReadWriteOnce", "s0:c1,c2", Some("MountOption"), true),
        (37, true, "ReadWriteOncePod", "s0:c1,c2", Some("Recursive"), false),
        (37, false, "ReadWriteOncePod", "s0:c1,c2", None, false),
        (37, true, "ReadWriteOncePod", "", None, false),
    ] {
        let CsiFixture { volumes, driver, .. } = &selinux_node(minor, is_supported, mode).await;
        mount(volumes, &labelled_pod("a", level, policy)).await.unwrap();
        let expected = Vec::from_iter(has_context.then_some(CONTEXT));
        assert_eq!(driver.staged.lock().mount_flags, expected, "{minor} {mode} {policy:?}");
        assert_eq!(driver.published.lock().mount_flags, expected, "{minor} {mode} {policy:?}");
    }
}

#[tokio::test]
async fn pod_with_other_label_waits_until_volume_is_unstaged() {
    let CsiFixture { volumes, driver, .. } = &selinux_node(37, true, "ReadWriteOnce").await;
    let waiting = labelled_pod("c", "s0:c1,c2", None);
    for name in ["a", "b"] {
        mount(volumes, &labelled_pod(name, "s0:c3", None)).await.unwrap();
    }
    mount(volumes, &labelled_pod("d", "s0:c3", Some("Recursive"))).await.unwrap_err();
    for uid in ["uid-a", "uid-b"] {
        volumes.unmount(uid).await.unwrap();
        let error = mount(volumes, &waiting).await.unwrap_err().to_string();
        assert!(error.contains("conflicting SELinux labels of volume pv-one"), "{error}");
    }
    volumes.drivers.unstage_unused_now().await;
    mount(volumes, &waiting).await.unwrap();
    assert_eq!(driver.staged.lock().mount_flags, [CONTEXT]);
}

#[tokio::test]
async fn running_pod_keeps_its_mount_options_after_upgrade() {
    let CsiFixture { node, volumes, driver, .. } = &selinux_node(36, true, "ReadWriteOnce").await;
    let pod = labelled_pod("a", "s0:c1,c2", None);
    mount(volumes, &pod).await.unwrap();
    let mut restarted = node.volumes(vec![driver.clone()]);
    restarted.selinux = SeLinuxHost::fake(37);
    mount(&restarted, &pod).await.unwrap();
    assert_eq!(driver.published.lock().mount_flags, [""; 0]);
}

#[tokio::test]
async fn ambiguous_or_malformed_label_is_refused() {
    let CsiFixture { volumes, .. } = &selinux_node(37, true, "ReadWriteOnce").await;
    let error = mount(volumes, &labelled_pod("a", "s0\",ro", None)).await.unwrap_err().to_string();
    assert!(error.ends_with("is not a valid SELinux label"), "{error}");
    let mut pod = json!(labelled_pod("b", "s0:c1", None));
    pod["spec"]["initContainers"] = pod["spec"]["containers"].clone();
    pod["spec"]["initContainers"][0]["securityContext"] = json!({"seLinuxOptions": {"level": "s0:c2"}});
    let error = mount(volumes, &serde_json::from_value(pod).unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("more than one SELinux label"), "{error}");
}

#[tokio::test]
async fn file_label_is_read_from_configured_policy() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(read_file_label(dir.path()).await, None);
    std::fs::create_dir_all(dir.path().join("mls/contexts")).unwrap();
    std::fs::write(dir.path().join("config"), "# SELINUXTYPE=targeted\nSELINUXTYPE=mls\n").unwrap();
    let contexts = "ro_file = \"u:r:ro_t:s0\"\nfile = \"u:r:file_t:s0\"\n";
    std::fs::write(dir.path().join("mls/contexts/lxc_contexts"), contexts).unwrap();
    assert_eq!(read_file_label(dir.path()).await.as_deref(), Some("u:r:file_t:s0"));
}

#[tokio::test]
async fn selinux_metrics_count_warnings_until_labels_are_enforced() {
    for (minor, severity) in [(36, "warnings"), (37, "errors")] {
        let CsiFixture { volumes, .. } = &selinux_node(minor, true, "ReadWriteOnce").await;
        let mut ambiguous = json!(labelled_pod("e", "s0:c1", None));
        ambiguous["spec"]["initContainers"] = ambiguous["spec"]["containers"].clone();
        ambiguous["spec"]["initContainers"][0]["securityContext"] =
            json!({"seLinuxOptions": {"level": "s0:c2"}});
        for pod in [labelled_pod("d", "s0 c1", None), serde_json::from_value(ambiguous).unwrap()] {
            assert_eq!(mount(volumes, &pod).await.is_ok(), minor == 36);
            volumes.unmount(pod.metadata.uid.as_deref().unwrap()).await.unwrap();
        }
        for (name, level, is_ok) in [("a", "s0:c1", true), ("b", "s0:c1", true), ("c", "s0:c2", minor == 36)]
        {
            assert_eq!(mount(volumes, &labelled_pod(name, level, None)).await.is_ok(), is_ok);
        }
        let page =
            kube_shared_telemetry::prometheus::TextEncoder::render(|text| volumes.metrics.render(text));
        let samples = page.lines().filter_map(|line| line.strip_prefix("volume_manager_selinux_"));
        let counted_once =
            samples.map(|line| line.strip_suffix(" 1")?.split_once("_total{access_mode=\"RWO\""));
        let names: Vec<_> = counted_once.map(|parts| parts.expect(&page).0.replace(severity, "*")).collect();
        assert_eq!(
            names,
            ["volumes_admitted", "container_*", "pod_context_mismatch_*", "volume_context_mismatch_*"]
        );
    }
}
