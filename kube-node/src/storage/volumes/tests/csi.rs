//! Tests with CSI drivers that register over a real socket.

use std::{fs, path::Path, time::Duration};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::persistent::pod_with_pvc;
use super::*;
use crate::{
    Error,
    host::plugins::{DiscoveredPlugin, PluginHandler},
    seam::{ExpandVolume, NodeInfo, PublishVolume, StageVolume, VolumeRef, VolumeStats},
    storage::csi::CsiServer,
};

pub(super) const DRIVER: &str = "disk.example";

/// A storage plugin that records its calls, and fails `stage` with the queued errors.
#[derive(Default)]
pub(super) struct RecordingPlugin {
    calls: Mutex<Vec<String>>,
    pub(super) staged: Mutex<StageVolume>,
    pub(super) published: Mutex<PublishVolume>,
    /// How many of its three attachment slots the node has lost.
    pub(super) lost_slots: Mutex<u32>,
    failures: Mutex<Vec<Error>>,
    /// The prefix of the calls that always fail.
    failing_call: Mutex<Option<&'static str>>,
    expanded: Mutex<ExpandVolume>,
    /// Holding this lock blocks `expand`, after it has signalled `expanding`.
    expand_gate: tokio::sync::Mutex<()>,
    expanding: tokio::sync::Notify,
}

impl RecordingPlugin {
    fn record(&self, call: impl Into<String>) -> Result<()> {
        let call = call.into();
        let fails = self.failing_call.lock().is_some_and(|prefix| call.starts_with(prefix));
        self.calls.lock().push(call);
        if fails { Err(Error::Deadline("busy".into())) } else { Ok(()) }
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.calls.lock())
    }
}

#[async_trait]
impl StoragePlugin for RecordingPlugin {
    fn name(&self) -> &str {
        DRIVER
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
        *self.staged.lock() = request.clone();
        self.record(format!("stage {:?}", request.options.secrets))?;
        self.failures.lock().pop().map_or(Ok(()), Err)
    }

    async fn unstage(&self, _: &VolumeRef, _: &Path) -> Result<()> {
        self.record("unstage")
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        *self.published.lock() = request.clone();
        self.record(format!("publish {:?}", request.options.secrets))
    }

    async fn unpublish(&self, _: &VolumeRef, _: &Path) -> Result<()> {
        self.record("unpublish")
    }

    async fn stats(&self, _: &VolumeRef, _: &Path) -> Result<VolumeStats> {
        Ok(VolumeStats::default())
    }

    fn capabilities(&self) -> crate::seam::StorageCapabilities {
        crate::seam::StorageCapabilities { fs_group: true, read_only: true, block: true, expansion: true }
    }

    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        *self.expanded.lock() = request.clone();
        self.expanding.notify_one();
        drop(self.expand_gate.lock().await);
        self.record(format!("expand {}", request.bytes))
    }

    async fn node_info(&self) -> Result<NodeInfo> {
        let mut info = NodeInfo::default();
        (info.id, info.max_volumes, info.topology) = (
            "i-1".into(),
            Some(3 - *self.lost_slots.lock()),
            [("disk.example/zone".into(), "a".into())].into(),
        );
        Ok(info)
    }
}

pub(super) struct CsiFixture {
    pub(super) node: VolumeFixture,
    pub(super) volumes: VolumeManager,
    pub(super) driver: Arc<RecordingPlugin>,
    registrar: Arc<dyn PluginHandler>,
    announced: DiscoveredPlugin,
    _server: AbortOnDropHandle<()>,
}

/// Sets up a node with a registered driver that needs no attachment, and a PVC `one` bound to a PV with the
/// given fields.
pub(super) async fn csi_fixture(mut driver_spec: Value, mut volume: Value) -> CsiFixture {
    let node = VolumeFixture::new();
    let driver = Arc::new(RecordingPlugin::default());
    let volumes = node.volumes(Vec::new());
    let endpoint = node.dir.path().join("csi.sock");
    let _server =
        AbortOnDropHandle::new(tokio::spawn(CsiServer::new(driver.clone()).listen(&endpoint).unwrap()));
    driver_spec["attachRequired"] = false.into();
    volume["csi"]["driver"] = DRIVER.into();
    volume["csi"]["volumeHandle"] = "v1".into();
    node.put("csidrivers", "", DRIVER, json!({"spec": driver_spec}));
    node.put("nodes", "", "n1", json!({}));
    node.claim("one", volume);
    let (registrar, _) = volumes.drivers.plugins.registration_handler(node.api.client(), "n1", node.root());
    let announced = DiscoveredPlugin { name: DRIVER.into(), endpoint, versions: vec!["1.0.0".into()] };
    registrar.register(&announced).await.unwrap();
    CsiFixture { node, volumes, driver, registrar, announced, _server }
}

#[tokio::test]
async fn csi_driver_appears_in_csinode_and_mounts_survive_deregistration() {
    let CsiFixture { node, volumes, registrar, announced, .. } = &csi_fixture(json!({}), json!({})).await;
    let entry = json!({"name": DRIVER, "nodeID": "i-1", "allocatable": {"count": 3}, "topologyKeys": ["disk.example/zone"]});
    assert_eq!(node.api.get("csinodes", "", "n1").unwrap()["spec"]["drivers"], json!([entry]));
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    registrar.deregister(announced);
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    let error = mount(volumes, &pod_with_pvc("b", "one")).await.unwrap_err().to_string();
    assert!(error.ends_with("not found in the list of registered CSI drivers"), "{error}");
    volumes.unmount("uid-a").await.expect_err("the pod stays until its driver is back");
    volumes.unmount("uid-b").await.expect("this one has never had the volume");
    for (name, version) in [(DRIVER, "0.3.0"), ("../x", "1.0.0")] {
        let wrong =
            DiscoveredPlugin { name: name.into(), versions: vec![version.into()], ..announced.clone() };
        registrar.register(&wrong).await.unwrap_err();
    }
}

#[tokio::test]
async fn csi_calls_include_secrets_and_repeat_only_if_requires_republish() {
    for (republish, again) in [(false, &[][..]), (true, &[r#"publish {"p"}"#])] {
        let secret = |name: &str| json!({"namespace": "system", "name": name});
        let volume = json!({"csi": {"nodeStageSecretRef": secret("s"), "nodePublishSecretRef": secret("p")}});
        let CsiFixture { node, volumes, driver, .. } =
            &csi_fixture(json!({"podInfoOnMount": true, "requiresRepublish": republish}), volume).await;
        for name in ["s", "p"] {
            node.put("secrets", "system", name, json!({"data": {name: "eA=="}}));
        }
        mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
        assert_eq!(driver.take(), [r#"stage {"s"}"#, r#"publish {"p"}"#]);
        assert_eq!(driver.published.lock().pod.uid, "uid-a");
        mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
        assert_eq!(driver.take(), again);
    }
}

#[tokio::test]
async fn csi_inline_volume_skips_staging_and_requires_ephemeral_mode() {
    let inline =
        pod("a", json!([{"name": "data", "csi": {"driver": DRIVER, "volumeAttributes": {"size": "1"}}}]));
    let refusing = csi_fixture(json!({}), json!({})).await;
    let error = mount(&refusing.volumes, &inline).await.unwrap_err().to_string();
    assert!(error.contains(r#"volume mode "Ephemeral" not supported by driver"#), "{error}");
    let CsiFixture { node, volumes, driver, .. } =
        &csi_fixture(json!({"volumeLifecycleModes": ["Ephemeral"]}), json!({})).await;
    mount(volumes, &inline).await.unwrap();
    assert_eq!(driver.published.lock().volume.attributes["size"], "1");
    assert!(crate::storage::volumes::in_use(&node.root()).unwrap().is_empty());
    volumes.unmount("uid-a").await.unwrap();
    assert_eq!(driver.take(), ["publish {}", "unpublish"]);
}

#[tokio::test]
async fn csi_read_write_once_pod_rejects_second_pod() {
    let CsiFixture { volumes, .. } =
        &csi_fixture(json!({}), json!({"accessModes": ["ReadWriteOncePod"]})).await;
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    let error = mount(volumes, &pod_with_pvc("b", "one")).await.unwrap_err().to_string();
    assert!(error.ends_with("is already in use by another pod"), "{error}");
    volumes.unmount("uid-a").await.unwrap();
    mount(volumes, &pod_with_pvc("b", "one")).await.unwrap();
}

#[tokio::test]
async fn csi_failed_stage_is_unstaged_only_after_non_final_error() {
    for (failure, is_undone) in [(Error::Invalid("no".into()), false), (Error::Deadline("slow".into()), true)]
    {
        let CsiFixture { volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
        driver.failures.lock().push(failure);
        let error = mount(volumes, &pod_with_pvc("a", "one")).await.unwrap_err().to_string();
        assert!(error.starts_with(r#"MountVolume.MountDevice failed for volume "pv-one" : "#), "{error}");
        volumes.unmount("uid-a").await.unwrap();
        volumes.drivers.unstage_unused_now().await;
        assert_eq!(driver.take().contains(&"unstage".to_owned()), is_undone);
    }
}

#[tokio::test]
async fn csi_volume_expands_when_pvc_is_node_resize_pending() {
    let CsiFixture { node, volumes, driver, .. } =
        &csi_fixture(json!({}), json!({"capacity": {"storage": "2Ki"}})).await;
    assert!(mount(volumes, &pod_with_pvc("a", "one")).await.unwrap().resync_at.is_some());
    let mut claim = node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    claim["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    node.api.put("persistentvolumeclaims", claim);
    let events = mount(volumes, &pod_with_pvc("a", "one")).await.unwrap().events;
    assert_eq!(
        (events[0].reason, driver.take().pop().unwrap().as_str()),
        ("FileSystemResizeSuccessful", "expand 2048")
    );
    assert_eq!(
        node.api.get("persistentvolumeclaims", "default", "one").unwrap()["status"]["capacity"]["storage"],
        "2Ki"
    );
    assert!(mount(volumes, &pod_with_pvc("a", "one")).await.unwrap().events.is_empty());
}

#[tokio::test]
async fn csi_volume_is_staged_once_while_pods_use_it() {
    let CsiFixture { volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    for _ in 0..2 {
        mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
        mount(volumes, &pod_with_pvc("b", "one")).await.unwrap();
        volumes.unmount("uid-a").await.unwrap();
        volumes.unmount("uid-b").await.unwrap();
        volumes.drivers.unstage_unused_now().await;

        assert_eq!(
            driver.take(),
            ["stage {}", "publish {}", "publish {}", "unpublish", "unpublish", "unstage"]
        );
    }
}

#[tokio::test]
async fn csi_volume_that_was_never_published_does_not_block_teardown() {
    let CsiFixture { node, volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    driver.failures.lock().push(Error::Invalid("malformed handle".into()));
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap_err();

    let restarted_without_driver = node.volumes(Vec::new());
    restarted_without_driver.unmount("uid-a").await.unwrap();
}

#[tokio::test]
async fn csi_volume_is_unstaged_while_another_of_its_pod_is_stuck() {
    let CsiFixture { node, volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    node.csi_claim("two", "v2");
    mount(&node.volumes(vec![node.driver()]), &pod_with_pvc("a", "two")).await.unwrap();
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();

    volumes.unmount("uid-a").await.unwrap_err();
    volumes.drivers.unstage_unused_now().await;
    assert_eq!(driver.take().pop().unwrap(), "unstage");
}

#[tokio::test]
async fn csi_pv_enlarged_by_hand_is_expanded_unless_read_only() {
    let CsiFixture { node, volumes, .. } =
        &csi_fixture(json!({}), json!({"capacity": {"storage": "2Ki"}})).await;
    let mut claim = node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    claim["status"]["capacity"] = json!({"storage": "1Ki"});
    node.api.put("persistentvolumeclaims", claim);

    for (name, read_only, reason) in
        [("a", true, "FileSystemResizeFailed"), ("b", false, "FileSystemResizeSuccessful")]
    {
        let source = json!({"claimName": "one", "readOnly": read_only});
        let pod = pod(name, json!([{"name": "data", "persistentVolumeClaim": source}]));
        let (claim, event) = mount(volumes, &pod).await.unwrap().claim_events.remove(0);
        assert_eq!((claim.name.as_deref(), event.reason), (Some("one"), reason));
    }
}

#[tokio::test]
async fn csi_block_volume_is_linked_and_reported_as_mapped() {
    let CsiFixture { node, volumes, driver, .. } =
        &csi_fixture(json!({}), json!({"volumeMode": "Block"})).await;
    let mut pod = pod_with_pvc("a", "one");
    let container = json!({"name": "c", "volumeDevices": [{"name": "data", "devicePath": "/d"}]});
    pod.spec.as_mut().unwrap().containers[0] = serde_json::from_value(container).unwrap();

    driver.failures.lock().push(Error::Invalid("no".into()));
    let error = mount(volumes, &pod).await.unwrap_err().to_string();
    assert!(error.starts_with("MapVolume.SetUpDevice failed"), "{error}");

    let mounted = mount(volumes, &pod).await.unwrap();
    let link = node.root().join("pods/uid-a/volumeDevices/kubernetes.io~csi/pv-one");
    assert_eq!(link.read_link().unwrap(), mounted.devices["data"].path);
    assert_eq!(mounted.events[0].reason, "SuccessfulMountVolume");
    assert!(mount(volumes, &pod).await.unwrap().events.is_empty());
}

#[tokio::test]
async fn files_left_by_in_process_plugin_are_removed() {
    let CsiFixture { node, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    let volumes = node.volumes(vec![Arc::<RecordingPlugin>::clone(driver)]);
    let mounted = mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap();
    let target = &mounted.volumes["data"].path;
    fs::create_dir_all(target).unwrap();
    fs::write(target.join("file"), "data").unwrap();

    volumes.unmount("uid-a").await.unwrap();
    assert!(!target.exists());
}

#[tokio::test]
async fn csi_volume_is_staged_again_after_driver_restart() {
    let CsiFixture { volumes, driver, registrar, announced, .. } = &csi_fixture(json!({}), json!({})).await;
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    driver.take();

    registrar.deregister(announced);
    registrar.register(announced).await.unwrap();
    mount(volumes, &pod_with_pvc("b", "one")).await.unwrap();
    assert!(driver.take()[0].starts_with("stage"));
}

#[tokio::test]
async fn csi_block_volume_mounts_if_its_link_cannot_be_written() {
    let CsiFixture { node, volumes, .. } = &csi_fixture(json!({}), json!({"volumeMode": "Block"})).await;
    let mut pod = pod_with_pvc("a", "one");
    let container = json!({"name": "c", "volumeDevices": [{"name": "data", "devicePath": "/d"}]});
    pod.spec.as_mut().unwrap().containers[0] = serde_json::from_value(container).unwrap();
    fs::create_dir_all(node.root().join("pods/uid-a")).unwrap();
    fs::write(node.root().join("pods/uid-a/volumeDevices"), "").unwrap();

    assert!(mount(volumes, &pod).await.unwrap().devices.contains_key("data"));
}

#[tokio::test]
async fn files_in_unmounted_volume_survive_teardown() {
    let CsiFixture { volumes, .. } = &csi_fixture(json!({}), json!({})).await;
    for (plugin, name) in [("csi", "pv-one/mount"), ("nfs", "pv"), ("local-volume", "pv")] {
        mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
        let target = volumes.dirs("uid-a").volume(plugin, name);
        fs::create_dir_all(&target).unwrap();
        fs::write(target.join("file"), "data").unwrap();

        let error = volumes.unmount("uid-a").await.unwrap_err().to_string();
        assert!(error.contains("is not empty"), "{error}");

        fs::remove_file(target.join("file")).unwrap();
        volumes.unmount("uid-a").await.unwrap();
    }
}

#[tokio::test]
async fn csi_vol_data_has_spec_vol_id_and_only_strings() {
    let CsiFixture { volumes, .. } = &csi_fixture(json!({}), json!({})).await;
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();

    let text = fs::read(volumes.dirs("uid-a").volume("csi", "pv-one/vol_data.json")).unwrap();
    let record: std::collections::BTreeMap<String, String> = serde_json::from_slice(&text).unwrap();
    assert_eq!(record["specVolID"], "pv-one");
}

#[tokio::test]
async fn as_root_csi_volume_stays_staged_while_mounted_elsewhere() {
    if !test_support::require_root() {
        return;
    }
    let CsiFixture { node, volumes, driver, .. } = &csi_fixture(json!({}), json!({})).await;
    mount(volumes, &pod_with_pvc("a", "one")).await.unwrap();
    volumes.unmount("uid-a").await.unwrap();

    let staging_path = driver.staged.lock().staging_path.clone();
    let disk = node.dir.path().join("disk");
    let backup = node.dir.path().join("backup");
    fs::create_dir(&disk).unwrap();
    for target in [staging_path, backup.join("disk")] {
        crate::storage::volumes::host::bind_local_dir(&disk, &target).unwrap();
    }

    for last_call in ["unpublish", "unstage"] {
        volumes.drivers.unstage_unused_now().await;
        assert_eq!(driver.take().pop().unwrap(), last_call);
        crate::storage::volumes::teardown::unmount_below(&backup).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn csi_failed_call_backs_off_until_its_secret_changes() {
    let node = VolumeFixture::new();
    let driver = Arc::new(RecordingPlugin::default());
    let volumes = node.volumes(vec![driver.clone()]);
    let secret = json!({"namespace": "system", "name": "s"});
    node.claim("one", json!({"csi": {"driver": DRIVER, "volumeHandle": "v1", "nodeStageSecretRef": secret}}));
    node.put("secrets", "system", "s", json!({}));
    driver.failures.lock().extend((0..4).map(|_| Error::Failed("denied".into())));

    for calls in [1, 1, 1, 0, 1, 0] {
        tokio::time::advance(Duration::from_secs(1)).await;
        let error = mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap_err().to_string();
        assert!(error.ends_with("denied"), "{error}");
        assert_eq!(driver.take().len(), calls);
    }

    node.put("secrets", "system", "s", json!({"data": {"key": "eA=="}}));
    mount(&volumes, &pod_with_pvc("a", "one")).await.unwrap();
}

#[tokio::test]
async fn csi_expansion_is_marked_in_progress_and_gets_mount_flags() {
    let volume = json!({"capacity": {"storage": "2Ki"}, "mountOptions": ["noatime"]});
    let CsiFixture { node, volumes, driver, .. } = &csi_fixture(json!({}), volume).await;
    let get_claim = || node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    let mut claim = get_claim();
    claim["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    node.api.put("persistentvolumeclaims", claim);

    let pod = pod_with_pvc("a", "one");
    let _blocked = driver.expand_gate.lock().await;
    tokio::select! {
        result = mount(volumes, &pod) => panic!("not expanded: {result:?}"),
        () = driver.expanding.notified() => {}
    }

    assert_eq!(get_claim()["status"]["allocatedResourceStatuses"]["storage"], "NodeResizeInProgress");
    assert_eq!(driver.expanded.lock().mount_flags, ["noatime"]);
}

/// Runs `attempt` once a second while `call` fails, and then once after the driver has recovered.
async fn assert_backs_off(driver: &RecordingPlugin, call: &'static str, attempt: impl AsyncFn()) {
    let count_calls = || driver.take().iter().filter(|made| made.starts_with(call)).count();

    *driver.failing_call.lock() = Some(call);
    for calls in [1, 1, 1, 0, 1, 0, 0, 0] {
        attempt().await;
        assert_eq!(count_calls(), calls, "{call}");
        tokio::time::advance(Duration::from_secs(1)).await;
    }

    *driver.failing_call.lock() = None;
    attempt().await;
    assert_eq!(count_calls(), 1, "{call}");
}

#[tokio::test(start_paused = true)]
async fn csi_failed_expand_unpublish_and_unstage_back_off() {
    let node = VolumeFixture::new();
    let driver = Arc::new(RecordingPlugin::default());
    let volumes = node.volumes(vec![driver.clone()]);
    let pod = pod_with_pvc("a", "one");
    node.claim(
        "one",
        json!({"capacity": {"storage": "2Ki"}, "csi": {"driver": DRIVER, "volumeHandle": "v1"}}),
    );

    let mut claim = node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    claim["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    node.api.put("persistentvolumeclaims", claim);

    assert_backs_off(&driver, "expand", async || drop(mount(&volumes, &pod).await.unwrap())).await;
    assert_backs_off(&driver, "unpublish", async || drop(volumes.unmount("uid-a").await)).await;
    assert_backs_off(&driver, "unstage", async || volumes.drivers.unstage_unused_now().await).await;
}
