//! Tests a log directory that has lost files, or has another program's.

use super::*;

#[track_caller]
fn assert_rejected(dir: &Path, cause: &str) {
    for error in [LogEngine::verify(dir).unwrap_err(), open(dir).unwrap_err(), open(dir).unwrap_err()] {
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn recovery_rejects_loss_of_newest_segments_after_any_commit() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    for number in 0..20 {
        engine.commit(&batch(&[put([number], 900)])).unwrap();

        let image = crash_image(&engine);
        let _may_not_be_preallocated = fs::remove_file(segment_path(image.path(), engine.current + 1));
        LogEngine::verify(image.path()).unwrap();
        for segment in (1..=engine.current).rev() {
            fs::remove_file(segment_path(image.path(), segment)).unwrap();
            assert_rejected(image.path(), &format!("{:08x}.log is missing", engine.current));
        }
    }
    assert!(engine.current > 2);
}

#[test]
fn recovery_rejects_older_copy_of_newest_segment() {
    let dir = crash_image_after(&three_batches());
    let older = fs::read(segment_path(dir.path(), 1)).unwrap();
    open(dir.path()).unwrap().commit(&batch(&[put("later", 1)])).unwrap();

    fs::write(segment_path(dir.path(), 1), older).unwrap();
    assert_rejected(dir.path(), "00000001.log has lost its end");
}

#[test]
fn missing_or_torn_head_file_is_written_again() {
    for content in [None, Some(&[][..]), Some(&[7; 32])] {
        let dir = crash_image_after(&three_batches());
        let path = dir.path().join(head::HEAD_FILE_NAME);
        content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
        assert_eq!(contents(&open(dir.path()).unwrap(), b"").len(), 2);

        fs::remove_file(segment_path(dir.path(), 1)).unwrap();
        assert_rejected(dir.path(), "is missing");
    }
}

#[test]
fn log_keeps_files_of_other_programs() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    fs::write(path("next"), "notes").unwrap();
    assert_eq!(open(dir.path()).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    fs::rename(path("next"), path("db.log")).unwrap();

    let mut engine = open(dir.path()).unwrap();
    (0..100).for_each(|_| engine.commit(&batch(&[put("a", 900)])).unwrap());
    drop(engine);
    fs::write(path("00000000.log"), "notes").unwrap();
    open(dir.path()).unwrap();

    for name in ["db.log", "00000000.log"] {
        assert_eq!(fs::read_to_string(path(name)).unwrap(), "notes");
    }
}
