//! Tests a log on a machine without free threads or disk space.

use super::*;

/// A 64th of the real sizes on a disk of 400 MiB.
const SPARE: u32 = SPARE_BYTES / 64;
const RESERVE: u64 = (50 << 20) / 64;
const LARGE_VALUE: usize = 900_000 / 64;

fn open_with_reserve(dir: &Path, faults: &faults::FaultInjector) -> LogEngine {
    let mut engine = open_faulty(dir, faults).unwrap();
    engine.sizes = SegmentSizeLimits { min: SPARE / 8, max: SPARE };
    engine.reserve = DiskReserve::open(&engine.disk, RESERVE, SPARE).unwrap();
    engine
}

fn open_on_full_disk(dir: &Path, faults: &faults::FaultInjector) -> LogEngine {
    let mut engine = open_with_reserve(dir, faults);
    for _ in 0..10 {
        engine.commit(&batch(&[])).unwrap();
    }
    assert_eq!(engine.disk.spares().unwrap().len(), 6);
    faults.take_all_free_space();
    engine
}

#[test]
fn commits_need_no_new_thread() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_faulty(dir.path(), &faults).unwrap();
    faults.take_all_threads();

    let mut map = ModelKeyValues::new();
    for round in 0..200 {
        engine.commit(&batch(&churn(round))).unwrap();
        apply(&mut map, &churn(round));
    }
    assert!(engine.current > 5 && has_contents(&engine, &map));
    assert_eq!(engine.disk.segments().unwrap().len(), engine.extents.len() + 1, "one file waits for reuse");
}

#[test]
fn reserve_takes_commits_on_a_full_disk_across_restarts_up_to_its_stated_room() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_on_full_disk(dir.path(), &faults);
    let mut map = ModelKeyValues::new();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut created = 0;

    for round in 0..450 {
        let room = engine.room();
        let versions = RESERVE as usize / 8 / LARGE_VALUE;
        let mut changes = vec![put("heartbeat", 10)];
        for _ in 0..rng.usize(..=3) {
            changes.push(put(format!("history/{}", rng.usize(..versions)), LARGE_VALUE));
        }
        if room.live_bytes < u64::MAX && ((created + 1) * LARGE_VALUE) as u64 <= room.live_bytes {
            created += 1;
            changes.push(put(format!("live/{created}"), LARGE_VALUE));
        }

        engine.commit(&batch(&changes)).unwrap_or_else(|error| panic!("round {round}: {error}"));
        apply(&mut map, &changes);
        if round % 400 == 399 {
            drop(engine);
            engine = open_with_reserve(dir.path(), &faults);
        }
    }

    assert!(created >= 10 && engine.current > 50, "{created} values, {} segments", engine.current);
    drop(engine);
    assert!(has_contents(&open(dir.path()).unwrap(), &map), "a log opens without its reserve");
}

#[test]
fn reserve_suffices_to_collect_the_garbage_behind_a_larger_live_log() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_with_reserve(dir.path(), &faults);
    for number in 0..5 * RESERVE / 1000 / 10 {
        let changes = Vec::from_fn(10, |part| put(format!("live/{number}/{part}"), 1000));
        engine.commit(&batch(&changes)).unwrap();
    }

    faults.take_all_free_space();
    for round in 0..100 {
        let changes = [put("rewritten", LARGE_VALUE)];
        engine.commit(&batch(&changes)).unwrap_or_else(|error| panic!("round {round}: {error}"));
    }
}

#[test]
fn defragmentation_on_a_full_disk_leaves_no_deleted_value_in_the_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_on_full_disk(dir.path(), &faults);
    for _ in 0..100 {
        engine.commit(&batch(&[(b"secret".to_vec(), Some(b"password".repeat(1000)))])).unwrap();
    }
    engine.commit(&batch(&[(b"secret".to_vec(), None), put("kept", 10)])).unwrap();

    while engine.defragment().unwrap() {}
    for file in fs::read_dir(dir.path()).unwrap() {
        let path = file.unwrap().path();
        assert!(!fs::read(&path).unwrap().windows(8).any(|text| text == b"password"), "{path:?}");
    }
    assert!(engine.disk.spares().unwrap().len() >= 4);
}

#[test]
fn merged_spare_files_hold_a_batch_that_is_larger_than_each() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open_with_reserve(dir.path(), &faults::FaultInjector::default());
    for _ in 0..10 {
        engine.commit(&batch(&[])).unwrap();
    }

    assert!(engine.reserve.take(&engine.disk, 9, SPARE + 1).unwrap().is_none());
    engine.reserve.merge(&engine.disk, SPARE + 1).unwrap();
    assert_eq!(engine.reserve.take(&engine.disk, 9, SPARE + 1).unwrap().unwrap().1, 2 * SPARE);
    assert_eq!(engine.disk.spares().unwrap().len(), 4);
}

#[test]
fn segment_keeps_its_header_until_its_rename_is_synced() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, _lock) = SegmentDir::lock(dir.path()).unwrap();
    let mut reserve = DiskReserve::open(&disk, RESERVE, SPARE).unwrap();
    reserve.set_free(0);
    disk.create(1, SPARE, None).unwrap();

    // The crash comes in the step after the rename, and undoes the rename.
    assert!(reserve.keep(&disk, 1, SPARE));
    disk.faults.crash_after(0, 10);
    reserve.wipe(&disk).unwrap_err();
    fs::rename(dir.path().join("kube-store.spare.0"), segment_path(dir.path(), 1)).unwrap();
    assert_eq!(disk.open(1).unwrap().1, SPARE);

    disk.faults.crash_after(1, 10);
    disk.create(2, SPARE, Some(1)).unwrap_err();
    fs::rename(dir.path().join("next"), segment_path(dir.path(), 1)).unwrap();
    assert_eq!(disk.open(1).unwrap().1, SPARE);
}

#[test]
fn defragmentation_on_a_full_disk_survives_a_deleted_spare_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open_on_full_disk(dir.path(), &faults::FaultInjector::default());
    engine.reserve.set_free(0);
    fs::remove_file(dir.path().join("kube-store.spare.3")).unwrap();

    while engine.defragment().unwrap() {}
    engine.commit(&batch(&[put("after", 10)])).unwrap();
}

#[test]
fn disk_that_is_short_from_the_start_has_room_and_copies_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    faults.set_free_space(3 * u64::from(SPARE));
    let mut engine = open_with_reserve(dir.path(), &faults);

    engine.commit(&batch(&[])).unwrap();
    assert_eq!(engine.room().live_bytes, (2 * u64::from(SPARE) + u64::from(SMALL_SEGMENTS.min)) / 6);

    for number in 0..40 {
        engine.commit(&batch(&[put(format!("live/{number}"), 1000)])).unwrap();
        assert_eq!(engine.moved.len(), 0);
    }
    assert!(engine.current > 2);
}

#[test]
fn reserve_leaves_the_space_that_a_kubelet_releases() {
    let dir = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_on_full_disk(dir.path(), &faults);
    engine.reserve.take(&engine.disk, 9, SPARE).unwrap().unwrap();
    engine.reserve.maintain(&engine.disk, SPARE as usize);
    let room = engine.room().live_bytes;

    faults.set_free_space(SPARE.into());
    engine.reserve.maintain(&engine.disk, SPARE as usize);
    assert_eq!(engine.disk.spares().unwrap().len(), 5);
    assert_eq!(engine.room().live_bytes, room);
}
