use std::fs;

use futures::future::try_join_all;
use kube_node_seam::ImageService;
use kube_node_seam::progress::Observer;
use serde_json::json;

use super::*;
use crate::image::registry::tests::server::{Server, Trouble, digest};
use crate::image::{ImportFolder, Source};

/// A layer with one file of so many bytes.
fn layer(name: &str, size: usize) -> Vec<u8> {
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    header.set_mode(0o644);
    header.set_size(size as u64);
    builder.append_data(&mut header, name, &vec![7; size][..]).unwrap();
    builder.into_inner().unwrap()
}

struct Setup {
    server: Server,
    store: ImageStore,
    data: tempfile::TempDir,
}

impl Setup {
    async fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        let (server, store) = (Server::start().await, ImageStore::open(data.path()).await.unwrap());
        server.answer_heads();
        Self { server, store, data }
    }

    /// Publishes an image, and returns its name.
    fn publish(&self, tag: &str, layers: &[&[u8]]) -> String {
        let blob = |bytes: &&[u8]| json!({"digest": self.server.blob(bytes), "size": bytes.len()});
        let config =
            json!({"rootfs": {"diff_ids": Vec::from_iter(layers.iter().map(|bytes| digest(bytes)))}})
                .to_string();
        let layers = Vec::from_iter(layers.iter().map(blob));
        self.server.manifest(
            tag,
            &json!({"schemaVersion": 2, "config": blob(&config.as_bytes()), "layers": layers}),
        );
        format!("127.0.0.1:{}/demo:{tag}", self.server.port)
    }

    /// The ranges that were asked for of a blob.
    fn fetched(&self, blob: &[u8]) -> Vec<Option<String>> {
        self.server.asked(&path(blob)).into_iter().map(|seen| seen.range).collect()
    }

    fn count(&self, folder: &str) -> usize {
        fs::read_dir(self.data.path().join(folder)).unwrap().count()
    }
}

fn path(blob: &[u8]) -> String {
    format!("/v2/demo/blobs/{}", digest(blob))
}

fn refusal() -> Trouble {
    Trouble::Answer(404, Vec::new(), String::new())
}

#[tokio::test]
async fn a_layer_is_fetched_and_stored_once_and_stays_while_an_image_has_it() {
    let (setup, base, tops) =
        (Setup::new().await, layer("base", 700_000), ["a", "b", "c"].map(|name| layer(name, 1)));
    let names =
        [0, 1, 2].map(|number| setup.publish(&number.to_string(), &[&base, &tops[number], &tops[number]]));
    try_join_all((0..10).map(|number| setup.store.pull(&names[number % 2], None))).await.unwrap();
    let observer = Observer::default();
    observer.observe(setup.store.pull(&names[2], None)).await.unwrap();
    assert_eq!(observer.bytes(), (2 * tops[2].len() as u64, 2 * tops[2].len() as u64));
    assert_eq!([&base, &tops[0], &tops[1], &tops[2]].map(|blob| setup.fetched(blob).len()), [1; 4]);
    assert_eq!(setup.server.asked("/v2/demo/manifests/sha256").len(), 3);
    assert_eq!(["layers", "downloads", "tmp"].map(|folder| setup.count(folder)), [7, 0, 0]);
    for (name, left) in names.iter().zip([5, 3, 0]) {
        setup.store.remove(name).await.unwrap();
        setup.store.collect_garbage(BTreeSet::new()).await.unwrap();
        assert_eq!(setup.count("layers"), left);
    }
    assert_eq!(setup.store.usage().await.unwrap().used_bytes, 0);
}

#[tokio::test]
async fn a_failed_pull_is_resumed_also_after_a_restart() {
    let (mut setup, base, top) = (Setup::new().await, layer("base", 10), layer("top", 700_000));
    let name = setup.publish("v1", &[&base, &top]);
    setup.server.trouble(&path(&top), [Trouble::Break(300_000), refusal()]);
    setup.store.pull(&name, None).await.unwrap_err();
    setup.store = ImageStore::open(setup.data.path()).await.unwrap();
    setup.store.pull(&name, None).await.unwrap();
    let asked = setup.fetched(&top);
    assert!(asked.len() == 3 && asked[1].is_some() && asked[2] == asked[1], "{asked:?}");
    let image = setup.store.get(&name).unwrap();
    assert_eq!(fs::read(setup.store.layer_dir(&image.layers[1]).join("top")).unwrap(), vec![7; 700_000]);
}

#[tokio::test]
async fn a_damaged_download_is_fetched_anew() {
    let (setup, only) = (Setup::new().await, layer("only", 5000));
    let file = format!("{}-{}", digest(&only).replace(':', "-"), only.len());
    fs::write(setup.store.downloads_dir().join(file), [0; 1000]).unwrap();
    setup.store.pull(&setup.publish("v1", &[&only]), None).await.unwrap();
    assert_eq!(setup.fetched(&only), [Some("bytes=1000-".to_owned()), None]);
}

#[tokio::test]
async fn a_pull_takes_over_from_one_that_fails() {
    let (setup, only) = (Setup::new().await, layer("only", 5000));
    let name = setup.publish("v1", &[&only]);
    setup.server.trouble(&path(&only), [refusal()]);
    let (one, other) = tokio::join!(setup.store.pull(&name, None), setup.store.pull(&name, None));
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
}

#[tokio::test]
async fn garbage_collection_spares_what_a_pull_holds() {
    let (setup, only) = (Setup::new().await, layer("only", 1));
    let name = setup.publish("v1", &[&only]);
    setup.store.pull(&name, None).await.unwrap();
    let lease = setup.store.lease(&digest(&only));
    setup.store.remove(&name).await.unwrap();
    setup.store.collect_garbage(BTreeSet::new()).await.unwrap();
    setup.store.pull(&name, None).await.unwrap();
    assert_eq!((setup.fetched(&only).len(), Arc::strong_count(&lease)), (1, 1));
}

#[tokio::test]
async fn an_image_without_layers_gets_an_empty_one() {
    let setup = Setup::new().await;
    let id = setup.store.pull(&setup.publish("v1", &[]), None).await.unwrap();
    assert!(setup.store.layer_dir(&setup.store.get(&id).unwrap().layers[0]).is_dir());
}

#[tokio::test]
async fn a_missing_image_is_waited_for_while_the_folder_is_imported() {
    let (data, only) = (tempfile::tempdir().unwrap(), layer("f", 1));
    let saved = data.path().join("images/saved");
    fs::create_dir_all(&saved).unwrap();
    fs::write(saved.join("layer"), &only).unwrap();
    fs::write(saved.join("config"), json!({"rootfs": {"diff_ids": [digest(&only)]}}).to_string()).unwrap();
    fs::write(
        saved.join("manifest.json"),
        r#"[{"Config": "config", "RepoTags": ["web:1"], "Layers": ["layer"]}]"#,
    )
    .unwrap();
    let folder = ImportFolder::claim(data.path()).unwrap();
    let store = ImageStore::open(data.path()).await.unwrap();
    let watch = folder.watch(&store);
    let file = crate::image::ImageFile { path: "/f".into(), source: Source::Bytes(Vec::new()), mode: 0o644 };
    store.build("localhost/own", vec![file], Default::default()).await.unwrap();
    assert!(store.get("web:1").is_none() && store.status("localhost/own").await.unwrap().is_some());
    let mut asked = store.status("web:1");
    assert!(futures::poll!(&mut asked).is_pending());
    tokio::spawn(watch);
    assert!(asked.await.unwrap().is_some() && store.status("other").await.unwrap().is_none());
}
