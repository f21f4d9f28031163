//! Tests of disk pressure from local volumes, on a disk of 1000 MiB with a threshold of 150 MiB.

use super::*;
use crate::{
    seam::{ContainerConfig, SandboxConfig},
    storage::volumes::{PodDirs, TrackedVolume},
};

/// The hash of the claim's name `data`, under which a pod records its PV.
const DATA_SHA256: &str = "3a6eb0790f39ac87c94f3856b2dd2c5d110e6811602261a9a923d3bb23adc8b7";

impl EvictionFixture {
    /// Adds or updates the volume of the PVC `NAMESPACE/CLAIM`. Sizes are in MiB.
    async fn set_volume(&self, key: &str, used: u64, claimed: u64) {
        let (namespace, claim) = key.split_once('/').unwrap();
        let volume = TrackedVolume {
            name: key.to_owned(),
            namespace: namespace.to_owned(),
            claim: claim.to_owned(),
            claimed_bytes: claimed << 20,
            path: self.root.path().to_owned(),
        };
        self.evictor.volumes.track(volume.clone()).await;
        let volumes = &mut self.stats.0.lock().volumes;
        volumes.retain(|other| other.volume.name != key);
        volumes.push(MeasuredVolume { volume, used: DirUsage { bytes: used << 20, files: 1 } });
    }

    /// Adds a pod without containers that mounts the PVC `tenant/data`.
    fn add_waiting_writer(&self, name: &str) {
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
        self.add_pod(name, json!({"containers": [container], "volumes": [volume]}), 0, 0);
        self.edit_pod(name, |pod| pod.metadata.namespace = Some("tenant".to_owned()));
    }

    async fn add_writer(&self, name: &str) {
        self.add_waiting_writer(name);
        let runtime = &self.evictor.runtime;
        runtime.images().pull("app", None).await.unwrap();
        let image = runtime.images().status("app").await.unwrap().unwrap().id;
        let labels = [(crate::pod::names::POD_UID.to_owned(), name.to_owned())].into();
        let config = ContainerConfig { name: "c".to_owned(), image, labels, ..ContainerConfig::default() };
        let sandbox = runtime.run_sandbox(&SandboxConfig::default()).await.unwrap();
        runtime.create_container(&sandbox, &config, &SandboxConfig::default()).await.unwrap();
    }

    fn stopped_volumes(&self) -> Option<Vec<String>> {
        Some(self.evictor.volumes.shortage()?.stopped.iter().map(|it| it.volume.name.clone()).collect())
    }

    fn has_disk_pressure(&self) -> bool {
        self.evictor.pressures.borrow().disk
    }
}

#[tokio::test(start_paused = true)]
async fn volume_beyond_its_claim_evicts_only_its_pod_under_disk_pressure() {
    let mut node = EvictionFixture::new();
    let (images, mut image_requests) = ImageReclaimer::new();
    node.evictor.images = images;
    node.add_pod("bystander", json!({}), 0, 5);
    node.add_writer("db").await;
    node.set_volume("tenant/data", 700, 1).await;
    assert_eq!(node.evicted().await, [""; 0], "outgrowing a claim is allowed while there is room");
    let reserve = node.root.path().join("reserved-space");
    assert_eq!(reserve.read_dir().unwrap().count(), 256);

    node.set_free_disk(0);
    let [(uid, ending)] = node.synchronize().await.try_into().unwrap();
    let expected = "The node's disk is low on space, and PVC tenant/data uses 700Mi and claims 1Mi. Its data is kept, \
        but no pod may write to it. Free space on the node, or delete the claim with its pods, or the namespace.";
    assert_eq!((uid.as_str(), ending.message.as_str()), ("db", expected));
    assert!(reserve.exists(), "the evicted pod could still take it");

    node.add_waiting_writer("successor");
    for _ in 0..5 {
        assert_eq!(node.evicted().await, [""; 0]);
    }
    assert!(node.has_disk_pressure() && !reserve.exists() && image_requests.try_recv().is_err());
    let message = &node.evictor.volumes.shortage().unwrap().message;
    assert_eq!(message, "local volumes fill the disk: PVC tenant/data uses 700Mi and claims 1Mi");

    node.set_free_disk(700);
    node.synchronize().await;
    assert!(!node.has_disk_pressure() && node.stopped_volumes().is_none() && reserve.exists());
}

#[tokio::test(start_paused = true)]
async fn recreated_claim_is_not_evicted_for_its_retained_predecessor() {
    let mut node = EvictionFixture::new();
    node.set_volume("tenant/data", 700, 1).await;
    for (pod, volume) in [("old", "tenant/data"), ("new", "elsewhere")] {
        node.add_writer(pod).await;
        let dirs = PodDirs::new(&node.evictor.config.root_dir, pod);
        let record = json!({"claim": {}, "name": volume, "spec": {}});
        std::fs::create_dir_all(dirs.root()).unwrap();
        std::fs::write(dirs.root().join(format!("pvc-{DATA_SHA256}.json")), record.to_string()).unwrap();
    }

    node.set_free_disk(0);
    assert_eq!(node.evicted().await, ["old"]);
}

#[tokio::test(start_paused = true)]
async fn expanded_claim_lets_volume_grow_until_disk_is_nearly_full() {
    let mut node = EvictionFixture::new();
    node.set_volume("tenant/data", 700, 1).await;
    for (free, claimed, is_stopped, has_pressure) in
        [(140, 1, true, false), (155, 1, true, false), (140, 900, false, false), (30, 900, true, true)]
    {
        node.set_free_disk(free);
        node.set_volume("tenant/data", 700, claimed).await;
        node.synchronize().await;
        let stopped = node.stopped_volumes().unwrap();
        assert_eq!(
            (!stopped.is_empty(), node.has_disk_pressure()),
            (is_stopped, has_pressure),
            "{free} {claimed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn full_disk_is_attributed_to_the_right_volumes() {
    /// Each volume is `(PVC, used, claimed)`. `ephemeral` is the usage of a pod.
    async fn check(volumes: &[(&str, u64, u64)], ephemeral: u64, expected: Option<&[&str]>) {
        let mut node = EvictionFixture::new();
        node.add_pod("pod", json!({}), 0, ephemeral);
        for (key, used, claimed) in volumes {
            node.set_volume(key, *used, *claimed).await;
        }
        node.set_free_disk(0);
        let evicted = node.evicted().await;
        assert_eq!(json!(node.stopped_volumes()), json!(expected), "{volumes:?}");
        assert_eq!(evicted.len(), usize::from(expected.is_none()), "{volumes:?}");
    }

    check(&[("a/large", 600, 700), ("b/over", 200, 1)], 5, Some(&["b/over"])).await;
    check(&[("a/large", 600, 700), ("a/over", 3, 1), ("b/huge", 200, 1 << 20)], 5, Some(&["b/huge"])).await;
    let small = [("a/one", 90, 100), ("b/1", 62, 70), ("b/2", 61, 70), ("b/3", 60, 70), ("b/idle", 1, 70)];
    check(&small, 5, Some(&["b/1", "b/2", "b/3"])).await;
    check(&[("a/large", 600, 700), ("a/over", 10, 1)], 200, None).await;
    check(&[("a/over", 10, 1)], 5, None).await;
}

#[tokio::test(start_paused = true)]
async fn volume_with_too_many_inodes_is_stopped() {
    let mut node = EvictionFixture::new();
    node.set_volume("tenant/data", 0, 1).await;
    node.stats.0.lock().volumes[0].used.files = 9000;
    node.stats.0.lock().signals.node_fs_inodes = Availability { available: 400, capacity: 10_000 };
    node.synchronize().await;

    let message = &node.evictor.volumes.shortage().unwrap().stopped[0].message;
    assert!(message.contains("PVC tenant/data uses 9000 inodes and claims 1Mi"), "{message}");
    assert!(message.contains("Expand the claim, or free inodes"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn whatever_takes_the_room_left_by_a_volume_is_stopped_too() {
    let mut node = EvictionFixture::new();
    node.add_pod("steady", json!({}), 0, 90);
    node.set_volume("a/first", 600, 1).await;
    node.set_free_disk(140);
    assert_eq!(node.evicted().await, [""; 0]);

    node.add_pod("growing", json!({}), 0, 55);
    node.set_volume("b/second", 55, 1).await;
    node.set_free_disk(30);
    assert_eq!(node.evicted().await, ["growing"]);
    assert_eq!(node.stopped_volumes().unwrap(), ["a/first", "b/second"]);
}

#[tokio::test(start_paused = true)]
async fn volume_within_its_claim_does_not_spare_images() {
    for (claimed, expected) in [(800, false), (650, false), (1, true), (1 << 20, true)] {
        let mut node = EvictionFixture::new();
        node.set_volume("tenant/data", 700, claimed).await;
        node.set_free_disk(140);
        node.synchronize().await;
        assert_eq!(node.evictor.volumes.shortage().unwrap().spares_images, expected, "{claimed}");
    }
}
