//! CSI drivers that register over a real socket.

use std::path::Path;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::persistent::claiming;
use super::*;
use crate::Error;
use crate::csi::CsiServer;
use crate::plugins::{Announced, Handler};
use crate::seam::{ExpandVolume, NodeInfo, PublishVolume, StageVolume, VolumeRef, VolumeStats};

const DRIVER: &str = "disk.example";

/// Records its calls, and fails to stage with the errors that it is given.
#[derive(Default)]
struct Recording {
    calls: Mutex<Vec<String>>,
    published: Mutex<PublishVolume>,
    failures: Mutex<Vec<Error>>,
}

impl Recording {
    fn record(&self, call: impl Into<String>) -> Result<()> {
        self.calls.lock().push(call.into());
        Ok(())
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.calls.lock())
    }
}

#[async_trait]
impl StoragePlugin for Recording {
    fn name(&self) -> &str {
        DRIVER
    }

    async fn stage(&self, request: &StageVolume) -> Result<()> {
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

    fn supports_expansion(&self) -> bool {
        true
    }

    async fn expand(&self, request: &ExpandVolume) -> Result<()> {
        self.record(format!("expand {}", request.bytes))
    }

    async fn node_info(&self) -> Result<NodeInfo> {
        let mut info = NodeInfo::default();
        (info.id, info.max_volumes, info.topology) =
            ("i-1".into(), Some(3), [("disk.example/zone".into(), "a".into())].into());
        Ok(info)
    }
}

struct Bench {
    node: Node,
    volumes: VolumeManager,
    driver: Arc<Recording>,
    registrar: Arc<dyn Handler>,
    announced: Announced,
    _server: AbortOnDropHandle<()>,
}

/// A node with a registered driver that needs no attachment, and a claim `one` on a volume with these fields.
async fn bench(mut driver_spec: Value, mut volume: Value) -> Bench {
    let (node, driver) = (Node::new(), Arc::new(Recording::default()));
    let (volumes, endpoint) = (node.volumes(Vec::new()), node.folder.path().join("csi.sock"));
    let _server =
        AbortOnDropHandle::new(tokio::spawn(CsiServer::new(driver.clone()).listen(&endpoint).unwrap()));
    (driver_spec["attachRequired"], volume["csi"]["driver"], volume["csi"]["volumeHandle"]) =
        (false.into(), DRIVER.into(), "v1".into());
    node.put("csidrivers", "", DRIVER, json!({"spec": driver_spec}));
    node.put("nodes", "", "n1", json!({}));
    node.claim("one", volume);
    let (registrar, _) = volumes.drivers.plugins.registrar(node.api.client(), "n1", node.root());
    let announced = Announced { name: DRIVER.into(), endpoint, versions: vec!["1.0.0".into()] };
    registrar.register(&announced).await.unwrap();
    Bench { node, volumes, driver, registrar, announced, _server }
}

#[tokio::test]
async fn a_driver_is_in_the_csinode_and_a_running_pod_outlives_it() {
    let Bench { node, volumes, registrar, announced, .. } = &bench(json!({}), json!({})).await;
    let entry = json!({"name": DRIVER, "nodeID": "i-1", "allocatable": {"count": 3}, "topologyKeys": ["disk.example/zone"]});
    assert_eq!(node.api.get("csinodes", "", "n1").unwrap()["spec"]["drivers"], json!([entry]));
    mount(volumes, &claiming("a", "one")).await.unwrap();
    registrar.remove(announced);
    mount(volumes, &claiming("a", "one")).await.unwrap();
    let error = mount(volumes, &claiming("b", "one")).await.unwrap_err().to_string();
    assert!(error.ends_with("not found in the list of registered CSI drivers"), "{error}");
    volumes.unmount("uid-a").await.expect_err("the pod stays until its driver is back");
    volumes.unmount("uid-b").await.expect("this one has never had the volume");
    for (name, version) in [(DRIVER, "0.3.0"), ("../x", "1.0.0")] {
        let wrong = Announced { name: name.into(), versions: vec![version.into()], ..announced.clone() };
        registrar.register(&wrong).await.unwrap_err();
    }
}

#[tokio::test]
async fn each_call_gets_its_secret_and_only_republishing_repeats_one() {
    for (republish, again) in [(false, &[][..]), (true, &[r#"publish {"p"}"#])] {
        let secret = |name: &str| json!({"namespace": "system", "name": name});
        let volume = json!({"csi": {"nodeStageSecretRef": secret("s"), "nodePublishSecretRef": secret("p")}});
        let Bench { node, volumes, driver, .. } =
            &bench(json!({"podInfoOnMount": true, "requiresRepublish": republish}), volume).await;
        ["s", "p"]
            .into_iter()
            .for_each(|name| node.put("secrets", "system", name, json!({"data": {name: "eA=="}})));
        mount(volumes, &claiming("a", "one")).await.unwrap();
        assert_eq!(driver.take(), [r#"stage {"s"}"#, r#"publish {"p"}"#]);
        assert_eq!(driver.published.lock().pod.uid, "uid-a");
        mount(volumes, &claiming("a", "one")).await.unwrap();
        assert_eq!(driver.take(), again);
    }
}

#[tokio::test]
async fn an_inline_volume_is_not_staged_and_needs_the_drivers_consent() {
    let inline =
        pod("a", json!([{"name": "data", "csi": {"driver": DRIVER, "volumeAttributes": {"size": "1"}}}]));
    let refusing = bench(json!({}), json!({})).await;
    let error = mount(&refusing.volumes, &inline).await.unwrap_err().to_string();
    assert!(error.contains(r#"volume mode "Ephemeral" not supported by driver"#), "{error}");
    let Bench { node, volumes, driver, .. } =
        &bench(json!({"volumeLifecycleModes": ["Ephemeral"]}), json!({})).await;
    mount(volumes, &inline).await.unwrap();
    assert_eq!(driver.published.lock().volume.attributes["size"], "1");
    assert!(crate::volumes::in_use(&node.root()).unwrap().is_empty());
    volumes.unmount("uid-a").await.unwrap();
    assert_eq!(driver.take(), ["publish {}", "unpublish"]);
}

#[tokio::test]
async fn read_write_once_pod_is_for_one_pod() {
    let Bench { volumes, .. } = &bench(json!({}), json!({"accessModes": ["ReadWriteOncePod"]})).await;
    mount(volumes, &claiming("a", "one")).await.unwrap();
    let error = mount(volumes, &claiming("b", "one")).await.unwrap_err().to_string();
    assert!(error.ends_with("is already in use by another pod"), "{error}");
    volumes.unmount("uid-a").await.unwrap();
    mount(volumes, &claiming("b", "one")).await.unwrap();
}

#[tokio::test]
async fn only_a_stage_that_may_have_happened_is_undone() {
    for (failure, is_undone) in [(Error::Invalid("no".into()), false), (Error::Deadline("slow".into()), true)]
    {
        let Bench { volumes, driver, .. } = &bench(json!({}), json!({})).await;
        driver.failures.lock().push(failure);
        let error = mount(volumes, &claiming("a", "one")).await.unwrap_err().to_string();
        assert!(error.starts_with(r#"MountVolume.MountDevice failed for volume "pv-one" : "#), "{error}");
        volumes.unmount("uid-a").await.unwrap();
        volumes.drivers.unstage_unused_now().await;
        assert_eq!(driver.take().contains(&"unstage".to_owned()), is_undone);
    }
}

#[tokio::test]
async fn a_volume_is_expanded_when_its_claim_waits_for_the_node() {
    let Bench { node, volumes, driver, .. } =
        &bench(json!({}), json!({"capacity": {"storage": "2Ki"}})).await;
    assert!(mount(volumes, &claiming("a", "one")).await.unwrap().renew.is_some());
    let mut claim = node.api.get("persistentvolumeclaims", "default", "one").unwrap();
    claim["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    node.api.put("persistentvolumeclaims", claim);
    let notices = mount(volumes, &claiming("a", "one")).await.unwrap().notices;
    assert_eq!(
        (notices[0].1, driver.take().pop().unwrap().as_str()),
        ("FileSystemResizeSuccessful", "expand 2048")
    );
    assert_eq!(
        node.api.get("persistentvolumeclaims", "default", "one").unwrap()["status"]["capacity"]["storage"],
        "2Ki"
    );
    assert!(mount(volumes, &claiming("a", "one")).await.unwrap().notices.is_empty());
}
