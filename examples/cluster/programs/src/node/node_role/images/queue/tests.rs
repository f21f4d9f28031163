use serde_json::json;

use super::*;

const IMAGE: &str = "localhost/app:dev";

fn tar_of(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, contents) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o644);
        header.set_uid(rustix::process::geteuid().as_raw().into());
        header.set_gid(rustix::process::getegid().as_raw().into());
        builder.append_data(&mut header, name, *contents).unwrap();
    }
    builder.into_inner().unwrap()
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes)))
}

/// Queues a version of the image, and returns the file and the image's ID.
fn push_version(data_dir: &Path, version: u8) -> (PathBuf, String) {
    let layer = tar_of(&[("version", &[version])]);
    let config = json!({"rootfs": {"type": "layers", "diff_ids": [digest(&layer)]}}).to_string();
    let manifest = json!([{"Config": "config", "RepoTags": [IMAGE], "Layers": ["layer"]}]).to_string();
    let archive =
        tar_of(&[("layer", &layer), ("config", config.as_bytes()), ("manifest.json", manifest.as_bytes())]);

    let path = push(data_dir, &archive[..], "/builds/my-app.tar".as_ref()).unwrap();
    (path, digest(config.as_bytes()))
}

fn file_count(data_dir: &Path) -> usize {
    fs::read_dir(data_dir.join(QUEUE_DIR)).unwrap().count()
}

#[test]
fn image_queue_keeps_order_and_file_names() {
    let dir = tempfile::tempdir().unwrap();
    let pushed = Vec::from_iter((0..12).map(|version| push_version(dir.path(), version).0));

    let queued = list(&dir.path().join(QUEUE_DIR)).unwrap();
    assert!(queued.iter().all(|archive| archive.origin == Path::new("my-app.tar")));
    assert_eq!(Vec::from_iter(queued.into_iter().map(|archive| archive.path)), pushed);
}

#[tokio::test]
async fn image_queue_keeps_archives_after_failed_load() {
    let dir = tempfile::tempdir().unwrap();
    let store = ImageStore::open(dir.path()).await.unwrap();
    push_version(dir.path(), 1);
    let (_, newest) = push_version(dir.path(), 2);

    fs::remove_dir(dir.path().join("tmp")).unwrap();
    drain(dir.path(), &store).await.unwrap_err();
    assert_eq!(file_count(dir.path()), 2);

    fs::create_dir(dir.path().join("tmp")).unwrap();
    drain(dir.path(), &store).await.unwrap();
    assert_eq!(store.get(IMAGE).unwrap().id, newest);
    assert_eq!(file_count(dir.path()), 0);
}

#[tokio::test]
async fn image_queue_stops_at_archive_that_cannot_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    let store = ImageStore::open(dir.path()).await.unwrap();
    let (first, _) = push_version(dir.path(), 1);
    push_version(dir.path(), 2);

    fs::remove_file(&first).unwrap();
    std::os::unix::fs::symlink(&first, &first).unwrap();
    let error = drain(dir.path(), &store).await.unwrap_err().to_string();
    assert!(error.contains("0-my-app.tar"), "{error}");
    assert!(store.get(IMAGE).is_none());
}

#[test]
fn image_queue_keeps_nothing_of_interrupted_or_invalid_push() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join(QUEUE_DIR)).unwrap();
    fs::write(dir.path().join(QUEUE_DIR).join(STAGING_FILE), "part").unwrap();

    let error = push(dir.path(), &b"text"[..], "notes".as_ref()).unwrap_err().to_string();
    assert!(error.contains("not an image archive"), "{error}");
    assert_eq!(file_count(dir.path()), 0);
}
