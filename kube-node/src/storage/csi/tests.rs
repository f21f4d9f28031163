//! Tests of the CSI client against the CSI server over a real socket.

use std::sync::Arc;

use kube_node_seam::testing::{FakeStorage, StorageHarness, storage_suite};
use tokio_util::task::AbortOnDropHandle;

use super::messages::MountVolume;
use super::{CsiPlugin, CsiServer, capability};
use crate::{
    Error,
    seam::{AccessMode, PublishVolume, StageVolume, StoragePlugin, VolumeOptions, VolumeRef},
};

async fn start_driver(dir: &std::path::Path) -> (CsiPlugin, AbortOnDropHandle<()>) {
    let server = CsiServer::new(Arc::new(FakeStorage::new("fake.example", dir.join("volumes"))));
    let server = AbortOnDropHandle::new(tokio::spawn(server.listen(&dir.join("csi.sock")).unwrap()));
    (CsiPlugin::connect(dir.join("csi.sock")).await.unwrap(), server)
}

#[tokio::test]
async fn csi_client_and_server_pass_storage_plugin_contract_suite() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, _server) = start_driver(dir.path()).await;
    assert_eq!((plugin.name(), plugin.capabilities().expansion), ("fake.example", false));
    storage_suite(&StorageHarness::new(Arc::new(plugin), "data", dir.path().join("node"))).await;
}

#[tokio::test]
async fn csi_errors_distinguish_final_from_transient() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, server) = start_driver(dir.path()).await;
    let volume = VolumeRef { id: "v".into(), ..VolumeRef::default() };
    let mut request =
        PublishVolume { volume, target_path: dir.path().join("mount"), ..PublishVolume::default() };
    request.options.block = true;
    let rejected = plugin.publish(&request).await.unwrap_err();
    assert!(matches!(rejected, Error::Invalid(_)), "{rejected:?}");
    assert_eq!(
        rejected.to_string(),
        "rpc error: code = InvalidArgument desc = raw block volumes are not supported"
    );
    server.abort();
    server.await.unwrap_err();
    let gone = plugin.publish(&request).await;
    assert!(matches!(gone, Err(Error::Unavailable { .. })), "{gone:?}");
}

#[tokio::test]
async fn csi_server_refuses_read_only_unless_plugin_claims_it() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, _server) = start_driver(dir.path()).await;
    let volume = VolumeRef { id: "v".into(), ..VolumeRef::default() };
    let target_path = dir.path().join("mount");

    let request = PublishVolume { volume, target_path, read_only: true, ..PublishVolume::default() };
    let refused = plugin.publish(&request).await.unwrap_err().to_string();
    assert!(refused.ends_with("read-only volumes are not supported"), "{refused}");
}

#[tokio::test]
async fn read_write_once_pod_volume_publishes_at_one_path() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, _server) = start_driver(dir.path()).await;
    let volume = VolumeRef { id: "v".into(), ..VolumeRef::default() };
    let staging_path = dir.path().join("staged");
    std::fs::create_dir(&staging_path).unwrap();
    let stage =
        StageVolume { volume: volume.clone(), staging_path: staging_path.clone(), ..StageVolume::default() };
    plugin.stage(&stage).await.unwrap();
    let mut first =
        PublishVolume { volume, staging_path, target_path: dir.path().join("a"), ..PublishVolume::default() };
    first.options.access_mode = AccessMode::ReadWriteOncePod;
    let second = PublishVolume { target_path: dir.path().join("b"), ..first.clone() };
    plugin.publish(&first).await.unwrap();
    assert!(matches!(plugin.publish(&second).await, Err(Error::Conflict(_))));
    plugin.unpublish(&first.volume, &first.target_path).await.unwrap();
    plugin.publish(&second).await.unwrap();
}

#[test]
fn csi_access_mode_depends_on_multi_writer_capability() {
    use AccessMode::{ReadOnlyMany, ReadWriteMany, ReadWriteOnce, ReadWriteOncePod};
    for (mode, expected) in
        [(ReadWriteOnce, [1, 7]), (ReadWriteOncePod, [1, 6]), (ReadOnlyMany, [3, 3]), (ReadWriteMany, [5, 5])]
    {
        let mut options = VolumeOptions::default();
        options.access_mode = mode;
        let sent = |multi_writer| {
            capability::encode(&options, MountVolume::default(), multi_writer).access_mode.unwrap().value
        };
        assert_eq!([false, true].map(sent), expected, "{mode:?}");
    }
}
