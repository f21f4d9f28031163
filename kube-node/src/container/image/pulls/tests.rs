use super::*;
use crate::{Clock, runtime::fake::FakeRuntime, seam::Runtime};

struct ImagePullFixture {
    root: tempfile::TempDir,
    images: Arc<dyn ImageService>,
}

impl ImagePullFixture {
    fn new() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            images: FakeRuntime::new(Clock::system(), Vec::new()).images(),
        }
    }

    async fn open(&self) -> ImagePullManager {
        ImagePullManager::open(&Config { root_dir: self.root.path().to_owned(), ..Config::default() }, "fake")
            .await
    }

    async fn pull(&self, image: &str) -> ImageStatus {
        let id = self.images.pull(image, None).await.unwrap();
        self.images.status(&id).await.unwrap().unwrap()
    }

    fn file(&self) -> PathBuf {
        self.root.path().join("image-pulls/fake.json")
    }
}

#[tokio::test]
async fn image_from_interrupted_pull_does_not_count_as_preloaded() {
    let node = ImagePullFixture::new();
    let pulls = node.open().await;
    let before = node.pull("example.com/app:1").await;
    let _killed = pulls.begin_pull(&*node.images, "example.com/app:2").await.unwrap();
    let private = node.pull("example.com/app:2").await;
    let other = node.pull("example.com/other").await;
    assert_eq!(pulls.record_of(&private).await, PullRecord::default());
    let restarted = node.open().await;
    for _ in 0..3 {
        assert_eq!(restarted.record_of(&private).await, PullRecord::default());
        assert!(restarted.record_of(&before).await.preloaded && restarted.record_of(&other).await.preloaded);
        restarted.prune(&*node.images).await;
    }
    assert!(restarted.record_of(&node.pull("example.com/app:3").await).await.preloaded, "the intent is gone");
}

#[tokio::test]
async fn pull_intent_lasts_until_last_concurrent_pull_ends() {
    let node = ImagePullFixture::new();
    let pulls = node.open().await;
    let images = &*node.images;
    let first = pulls.begin_pull(images, "app:1").await.unwrap();
    let second = pulls.begin_pull(images, "app:2").await.unwrap();
    pulls.end_pull(images, first).await;
    pulls.prune(images).await;
    pulls.prune(images).await;
    let private = node.pull("app:2").await;
    pulls.end_pull(images, second).await;
    assert!(!pulls.record_of(&private).await.preloaded);
    assert!(pulls.record_of(&node.pull("app:3").await).await.preloaded);
}

#[tokio::test]
async fn pull_records_are_bounded_and_pruned_with_images() {
    let node = ImagePullFixture::new();
    let pulls = node.open().await;
    let image = node.pull("app").await;
    pulls.record_pulled(&image.id, &Vec::from_iter((0..500).map(|n| n.to_string()))).await;
    assert_eq!(node.open().await.record_of(&image).await.fingerprints.len(), 200);
    node.images.remove(&image.id).await.unwrap();
    pulls.prune(&*node.images).await;
    assert_eq!(read(&node.file()).unwrap(), PullRecords::default());
}

#[tokio::test]
async fn corrupt_pull_records_mark_no_image_as_preloaded() {
    let node = ImagePullFixture::new();
    let image = node.pull("app").await;
    node.open().await.record_pulled(&image.id, &["a".to_owned()]).await;
    std::fs::write(node.file(), "{").unwrap();
    node.open().await.prune(&*node.images).await;
    assert_eq!(node.open().await.record_of(&image).await, PullRecord::default());
}
