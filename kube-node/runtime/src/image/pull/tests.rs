use std::fs;

use futures::future::try_join_all;
use kube_node_seam::ImageService;
use kube_node_seam::progress::PullProgressObserver;
use rustix::mount::{MountFlags, UnmountFlags};
use serde_json::json;

use super::*;
use crate::image::registry::tests::server::{FakeRegistry, InjectedFault, digest};
use crate::image::{ImportFolder, Source};

/// Builds a layer with one file of `size` bytes.
fn layer(name: &str, size: usize) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    header.set_mode(0o644);
    header.set_size(size as u64);
    builder.append_data(&mut header, name, &vec![7; size][..]).unwrap();
    builder.into_inner().unwrap()
}

struct PullFixture {
    server: FakeRegistry,
    store: ImageStore,
    data: tempfile::TempDir,
}

impl PullFixture {
    async fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        let server = FakeRegistry::start().await;
        let store = ImageStore::open(data.path()).await.unwrap();
        server.enable_head();
        Self { server, store, data }
    }

    /// Publishes an image on the fake registry and returns its name.
    fn publish(&self, tag: &str, layers: &[&[u8]]) -> String {
        let blob = |bytes: &&[u8]| json!({"digest": self.server.add_blob(bytes), "size": bytes.len()});
        let config =
            json!({"rootfs": {"diff_ids": Vec::from_iter(layers.iter().map(|bytes| digest(bytes)))}})
                .to_string();
        let layers = Vec::from_iter(layers.iter().map(blob));
        self.server.add_manifest(
            tag,
            &json!({"schemaVersion": 2, "config": blob(&config.as_bytes()), "layers": layers}),
        );
        format!("127.0.0.1:{}/demo:{tag}", self.server.port)
    }

    /// Returns the `Range` header of each request for a blob.
    fn blob_requests(&self, blob: &[u8]) -> Vec<Option<String>> {
        self.server.requests_to(&blob_path(blob)).into_iter().map(|request| request.range).collect()
    }

    fn count_entries(&self, dir: &str) -> usize {
        fs::read_dir(self.data.path().join(dir)).unwrap().count()
    }
}

fn blob_path(blob: &[u8]) -> String {
    format!("/v2/demo/blobs/{}", digest(blob))
}

fn not_found() -> InjectedFault {
    InjectedFault::Respond(404, Vec::new(), String::new())
}

#[tokio::test]
async fn shared_layer_is_pulled_once_and_kept_while_referenced() {
    let setup = PullFixture::new().await;
    let base = layer("base", 700_000);
    let tops = ["a", "b", "c"].map(|name| layer(name, 1));
    let names =
        [0, 1, 2].map(|number| setup.publish(&number.to_string(), &[&base, &tops[number], &tops[number]]));
    try_join_all((0..10).map(|number| setup.store.pull(&names[number % 2], None))).await.unwrap();
    let observer = PullProgressObserver::default();
    observer.observe(setup.store.pull(&names[2], None)).await.unwrap();
    assert_eq!(observer.bytes(), (2 * tops[2].len() as u64, 2 * tops[2].len() as u64));
    assert_eq!([&base, &tops[0], &tops[1], &tops[2]].map(|blob| setup.blob_requests(blob).len()), [1; 4]);
    assert_eq!(setup.server.requests_to("/v2/demo/manifests/sha256").len(), 3);
    assert_eq!(["layers", "downloads", "tmp"].map(|dir| setup.count_entries(dir)), [7, 0, 0]);
    for (name, left) in names.iter().zip([5, 3, 0]) {
        setup.store.remove(name).await.unwrap();
        setup.store.collect_garbage(BTreeSet::new()).await.unwrap();
        assert_eq!(setup.count_entries("layers"), left);
    }
    assert_eq!(setup.store.usage().await.unwrap().images.used_bytes, 0);
}

#[tokio::test]
async fn stores_with_shared_layers_download_each_once_and_keep_their_own_names() {
    let setup = PullFixture::new().await;
    let layers = [layer("base", 700_000), layer("top", 1)];
    let name = setup.publish("v1", &[&layers[0], &layers[1]]);
    let cache = tempfile::tempdir().unwrap();

    let mut stores = Vec::new();
    for dir in ["a", "b", "c"].map(|name| setup.data.path().join(name)) {
        fs::create_dir(&dir).unwrap();
        std::os::unix::fs::symlink(cache.path(), dir.join(crate::image::SharedLayers::DIR_NAME)).unwrap();
        stores.push(ImageStore::open(&dir).await.unwrap());
    }

    try_join_all(stores[..2].iter().map(|store| store.pull(&name, None))).await.unwrap();
    assert_eq!(layers.each_ref().map(|blob| setup.blob_requests(blob).len()), [1, 1]);
    assert!(stores[2].get(&name).is_none());

    stores[0].remove(&name).await.unwrap();
    stores[0].collect_garbage(BTreeSet::new()).await.unwrap();
    assert_eq!(["a/layers", "b/layers"].map(|dir| setup.count_entries(dir)), [0, 2]);

    let base = &stores[1].get(&name).unwrap().layers[0];
    assert!(stores[1].layer_dir(base).join("base").is_file());
    let sizes = crate::image::SharedLayers::new(cache.path()).sizes().unwrap();
    assert_eq!(sizes.len(), 2);
    assert!(sizes[&ImageStore::layer_name(base)] >= 700_000, "{sizes:?}");
}

#[tokio::test]
async fn failed_pull_resumes_after_restart() {
    let mut setup = PullFixture::new().await;
    let base = layer("base", 10);
    let top = layer("top", 700_000);
    let name = setup.publish("v1", &[&base, &top]);
    setup.server.inject_faults(&blob_path(&top), [InjectedFault::ResetAfter(300_000), not_found()]);
    setup.store.pull(&name, None).await.unwrap_err();
    setup.store = ImageStore::open(setup.data.path()).await.unwrap();
    setup.store.pull(&name, None).await.unwrap();
    let requested = setup.blob_requests(&top);
    assert!(requested.len() == 3 && requested[1].is_some() && requested[2] == requested[1], "{requested:?}");
    let image = setup.store.get(&name).unwrap();
    assert_eq!(fs::read(setup.store.layer_dir(&image.layers[1]).join("top")).unwrap(), vec![7; 700_000]);
}

#[tokio::test]
async fn corrupt_partial_download_is_refetched() {
    let setup = PullFixture::new().await;
    let only = layer("only", 5000);
    let file = format!("{}-{}", digest(&only).replace(':', "-"), only.len());
    fs::write(setup.store.downloads_dir().join(file), [0; 1000]).unwrap();
    setup.store.pull(&setup.publish("v1", &[&only]), None).await.unwrap();
    assert_eq!(setup.blob_requests(&only), [Some("bytes=1000-".to_owned()), None]);
}

#[tokio::test]
async fn concurrent_pull_succeeds_after_other_pull_fails() {
    let setup = PullFixture::new().await;
    let only = layer("only", 5000);
    let name = setup.publish("v1", &[&only]);
    setup.server.inject_faults(&blob_path(&only), [not_found()]);
    let (one, other) = tokio::join!(setup.store.pull(&name, None), setup.store.pull(&name, None));
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
}

#[tokio::test]
async fn garbage_collection_keeps_layers_of_pull_in_progress() {
    let setup = PullFixture::new().await;
    let only = layer("only", 1);
    let name = setup.publish("v1", &[&only]);
    setup.store.pull(&name, None).await.unwrap();
    let lease = setup.store.lease(&digest(&only));
    setup.store.remove(&name).await.unwrap();
    setup.store.collect_garbage(BTreeSet::new()).await.unwrap();
    setup.store.pull(&name, None).await.unwrap();
    assert_eq!((setup.blob_requests(&only).len(), Arc::strong_count(&lease)), (1, 1));
}

#[tokio::test]
async fn image_without_layers_gets_empty_layer() {
    let setup = PullFixture::new().await;
    let id = setup.store.pull(&setup.publish("v1", &[]), None).await.unwrap();
    assert!(setup.store.layer_dir(&setup.store.get(&id).unwrap().layers[0]).is_dir());
}

#[tokio::test]
async fn image_status_waits_for_pending_import() {
    let data = tempfile::tempdir().unwrap();
    let only = layer("f", 1);
    let saved = data.path().join("images/saved");
    fs::create_dir_all(&saved).unwrap();
    fs::write(saved.join("layer"), &only).unwrap();
    fs::write(saved.join("config"), json!({"rootfs": {"diff_ids": [digest(&only)]}}).to_string()).unwrap();
    fs::write(
        saved.join("manifest.json"),
        r#"[{"Config": "config", "RepoTags": ["web:1"], "Layers": ["layer"]}]"#,
    )
    .unwrap();
    let dir = ImportFolder::claim(data.path()).unwrap();
    let store = ImageStore::open(data.path()).await.unwrap();
    let watch = dir.watch(&store);
    let file = crate::image::ImageFile { path: "/f".into(), source: Source::Bytes(Vec::new()), mode: 0o644 };
    store.build("localhost/own", vec![file], Default::default()).await.unwrap();
    assert!(store.get("web:1").is_none() && store.status("localhost/own").await.unwrap().is_some());
    let mut requested = store.status("web:1");
    assert!(futures::poll!(&mut requested).is_pending());
    tokio::spawn(watch);
    assert!(requested.await.unwrap().is_some() && store.status("other").await.unwrap().is_none());
}

#[tokio::test]
async fn hanging_downloads_do_not_stop_another_pull_from_any_registry() {
    const DOWNLOADS: usize = 32;
    let setup = PullFixture::new().await;
    let good = setup.publish("v1", &[&layer("good", 700_000)]);
    let hanging = PullFixture::new().await;
    let neighbour = hanging.publish("good", &[&layer("lower", 1), &layer("upper", 1)]);
    let layers = Vec::from_fn(DOWNLOADS, |number| layer(&number.to_string(), 1));
    let mut names = Vec::new();
    for (number, layer) in layers.iter().enumerate() {
        hanging.server.inject_faults(&blob_path(layer), [InjectedFault::Hang]);
        names.push(hanging.publish(&number.to_string(), &[layer]));
    }

    let pull_good = async {
        while layers.iter().any(|layer| hanging.blob_requests(layer).is_empty()) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        setup.store.pull(&neighbour, None).await?;
        setup.store.pull(&good, None).await
    };
    tokio::select! {
        _ = try_join_all(names.iter().map(|name| setup.store.pull(name, None))) => panic!("they hang"),
        pulled = tokio::time::timeout(std::time::Duration::from_secs(60), pull_good) => pulled.unwrap().unwrap(),
    };
    assert_eq!(setup.count_entries("layers"), 3);
}

#[tokio::test]
async fn pull_of_blob_larger_than_the_disk_fails_before_the_download() {
    let setup = PullFixture::new().await;
    let config = json!({"rootfs": {"diff_ids": [digest(b"huge")]}}).to_string();
    let config = json!({"digest": setup.server.add_blob(config.as_bytes()), "size": config.len()});
    let layers = json!([{"digest": digest(b"huge"), "size": 1_u64 << 60}]);
    setup.server.add_manifest("v1", &json!({"schemaVersion": 2, "config": config, "layers": layers}));

    let name = format!("127.0.0.1:{}/demo:v1", setup.server.port);
    let error = setup.store.pull(&name, None).await.unwrap_err().to_string();
    assert!(error.contains("no space left on device for the image: it needs at least"), "{error}");
    assert_eq!((setup.blob_requests(b"huge").len(), setup.count_entries("downloads")), (0, 0));
}

#[tokio::test]
async fn as_root_pull_that_outgrows_the_disk_fails_and_cleans_up() {
    if !test_support::require_root() {
        return;
    }
    let mut setup = PullFixture::new().await;
    let disk = setup.data.path().to_owned();
    rustix::mount::mount("small", &disk, "tmpfs", MountFlags::empty(), c"size=8m").unwrap();
    let _unmount =
        std::mem::DropGuard::new(&disk, |disk| _ = rustix::mount::unmount(disk, UnmountFlags::DETACH));
    setup.store = ImageStore::open(&disk).await.unwrap();

    // The download fits, and so would the extracted file alone.
    let name = setup.publish("v1", &[&layer("large", 5 << 20)]);
    let error = setup.store.pull(&name, None).await.unwrap_err().to_string();
    assert!(error.to_lowercase().contains("no space left on device"), "{error}");
    assert_eq!(["layers", "downloads", "tmp"].map(|dir| setup.count_entries(dir)), [0, 0, 0]);

    setup.store.pull(&setup.publish("v2", &[&layer("small", 1 << 20)]), None).await.unwrap();
}
