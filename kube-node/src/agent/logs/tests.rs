use std::{collections::BTreeMap, io::Read, path::PathBuf};

use super::*;

const RETENTION: Retention = Retention { max_files: 4, max_size: 100 };

fn at(second: i64) -> Timestamp {
    // The base timestamp is 2026-01-01T00:00:00Z.
    Timestamp::from_second(1_767_225_600 + second).unwrap()
}

/// Returns the name and decompressed content of each file in a directory.
fn dir_contents(dir: &Path) -> BTreeMap<String, String> {
    let read = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().unwrap();
        let bytes = std::fs::read(entry.path()).unwrap();
        let mut text = String::new();
        if name.ends_with(".gz") {
            flate2::read::GzDecoder::new(&*bytes).read_to_string(&mut text).unwrap();
        } else {
            (&*bytes).read_to_string(&mut text).unwrap();
        }
        (name, text)
    };
    std::fs::read_dir(dir).unwrap().map(|entry| read(entry.unwrap())).collect()
}

fn expected(files: &[(&str, &str)]) -> BTreeMap<String, String> {
    files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

/// Creates a temporary directory with one log file, and returns the directory and the log's path.
fn temp_log() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    std::fs::write(&path, "0").unwrap();
    (dir, path)
}

async fn rotate_to(path: &Path, second: i64, text: &str) {
    let reopen = async {
        std::fs::write(path, text).unwrap();
        Ok(())
    };
    rotate_log(path, at(second), RETENTION, reopen).await.unwrap();
}

#[tokio::test]
async fn log_rotation_compresses_old_logs_and_removes_oldest() {
    let (dir, path) = temp_log();
    std::fs::write(dir.path().join("0.log.old"), "mine").unwrap();
    std::fs::write(dir.path().join("1.log.20260101-000000"), "another's").unwrap();
    let others = [("0.log.old", "mine"), ("1.log.20260101-000000", "another's")];
    rotate_to(&path, 0, "1").await;
    let first = [("0.log", "1"), ("0.log.20260101-000000", "0")];
    assert_eq!(dir_contents(dir.path()), expected(&[&first[..], &others].concat()));
    rotate_to(&path, 1, "2").await;
    rotate_to(&path, 2, "3").await;
    let full = [
        ("0.log", "3"),
        ("0.log.20260101-000000.gz", "0"),
        ("0.log.20260101-000001.gz", "1"),
        ("0.log.20260101-000002", "2"),
    ];
    assert_eq!(dir_contents(dir.path()), expected(&[&full[..], &others].concat()));
    rotate_to(&path, 3, "4").await;
    let next = [
        ("0.log", "4"),
        ("0.log.20260101-000001.gz", "1"),
        ("0.log.20260101-000002.gz", "2"),
        ("0.log.20260101-000003", "3"),
    ];
    assert_eq!(dir_contents(dir.path()), expected(&[&next[..], &others].concat()));
}

#[tokio::test]
async fn log_rotation_cleans_up_after_interrupted_rotation() {
    let (dir, path) = temp_log();
    rotate_to(&path, 0, "1").await;
    std::fs::write(dir.path().join("0.log.20251231-000000.gz.tmp"), "half").unwrap();
    let duplicate = dir.path().join("0.log.20260101-000000");
    let text = std::fs::read(&duplicate).unwrap();
    rotate_to(&path, 1, "2").await;
    std::fs::write(&duplicate, text).unwrap();
    rotate_to(&path, 2, "3").await;
    let names: Vec<String> = dir_contents(dir.path()).into_keys().collect();
    let expected = ["0.log", "0.log.20260101-000000.gz", "0.log.20260101-000001.gz", "0.log.20260101-000002"];
    assert_eq!(names, expected);
}

#[tokio::test]
async fn log_rotation_restores_name_if_reopen_fails() {
    let (dir, path) = temp_log();
    let refused = async { Err(Error::Unavailable { what: "runtime", reason: "gone".to_owned() }) };
    assert!(rotate_log(&path, at(0), RETENTION, refused).await.is_err());
    assert_eq!(dir_contents(dir.path()), expected(&[("0.log", "0")]));
    rotate_to(&path, 1, "1").await;
    // A second rotation within the same second fails, because the name is taken.
    assert!(rotate_log(&path, at(1), RETENTION, async { Ok(()) }).await.is_err());
    assert_eq!(dir_contents(dir.path()).len(), 2);
}

#[tokio::test]
async fn log_rotation_removes_flood_instead_of_compressing_it() {
    let (dir, path) = temp_log();
    std::fs::write(&path, "y".repeat(401)).unwrap();
    rotate_to(&path, 0, "1").await;
    rotate_to(&path, 1, "2").await;
    assert_eq!(dir_contents(dir.path()), expected(&[("0.log", "2"), ("0.log.20260101-000001", "1")]));
}
