//! Tests of volume limits that change while a CSI driver is registered.

use std::time::Duration;

use test_support::Deadline;

use super::super::{MountError, vol_data::sha256_hex};
use super::csi::{CsiFixture, DRIVER, csi_fixture};
use super::persistent::pod_with_pvc;
use super::*;

fn limit(node: &VolumeFixture) -> Value {
    node.api.get("csinodes", "", "n1").unwrap()["spec"]["drivers"][0]["allocatable"]["count"].take()
}

#[tokio::test]
async fn volume_limit_is_updated_once_csi_driver_sets_a_period() {
    let CsiFixture { node, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    *driver.lost_slots.lock() = 1;
    assert_eq!(limit(node), 3);
    node.put("csidrivers", "", DRIVER, json!({"spec": {"nodeAllocatableUpdatePeriodSeconds": 1}}));
    let deadline = Deadline::start();
    while limit(node) != 2 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        deadline.yield_now().await;
    }
}

#[tokio::test]
async fn exhausted_attachment_fails_pod_and_updates_volume_limit() {
    let CsiFixture { node, volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    *driver.lost_slots.lock() = 2;
    let name = format!("csi-{}", sha256_hex(&format!("v1{DRIVER}{}", volumes.config.node_name)));
    for (period, code, is_rejected) in [(None, 8, false), (Some(3600), 13, false), (Some(3600), 8, true)] {
        node.put("csidrivers", "", DRIVER, json!({"spec": {"nodeAllocatableUpdatePeriodSeconds": period}}));
        let spec = json!({"attacher": DRIVER, "nodeName": "n1", "source": {}});
        let status = json!({"attached": false, "attachError": {"errorCode": code, "message": "full"}});
        node.put("volumeattachments", "", &name, json!({"spec": spec, "status": status}));
        // Skip the wait for the attachment, which begins by reporting the volume as in use.
        let mut in_use = volumes.attached.subscribe_in_use();
        let skip = async {
            in_use.changed().await.unwrap();
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(21)).await;
            tokio::time::resume();
        };
        let pod = pod_with_pvc("a", "one");
        let error = tokio::join!(mount(volumes, &pod), skip).0.unwrap_err();
        assert_eq!(matches!(error, MountError::AttachmentLimit(_)), is_rejected, "{error}");
        assert_eq!(limit(node), if is_rejected { 1 } else { 3 });
    }
}
