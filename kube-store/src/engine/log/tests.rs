mod lost_files;
mod shortages;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use rustix::io::Errno;

use super::disk::SEGMENT_HEADER_LEN;
use super::*;

type ModelKeyValues = BTreeMap<Vec<u8>, Vec<u8>>;
type PutOrDelete = (Vec<u8>, Option<Vec<u8>>);

const SMALL_SEGMENTS: SegmentSizeLimits = SegmentSizeLimits { min: 4096, max: 16384 };

fn open(dir: &Path) -> io::Result<LogEngine> {
    let (disk, lock) = SegmentDir::lock(dir)?;
    LogEngine::open_locked(disk, lock, SMALL_SEGMENTS)
}

/// Opens a log with fault injection.
fn open_faulty(dir: &Path, faults: &faults::FaultInjector) -> io::Result<LogEngine> {
    let (mut disk, lock) = SegmentDir::lock(dir)?;
    disk.faults = faults.clone();
    LogEngine::open_locked(disk, lock, SMALL_SEGMENTS)
}

fn batch(changes: &[PutOrDelete]) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(key, |buffer| buffer.extend_from_slice(value)),
            None => batch.delete(key),
        }
    }
    batch
}

fn apply(map: &mut ModelKeyValues, changes: &[PutOrDelete]) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert(key.clone(), value.clone()),
            None => map.remove(key),
        };
    }
}

fn contents(engine: &LogEngine, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let mut collect = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    engine.scan(prefix, &mut collect).unwrap();
    found
}

fn has_contents(engine: &LogEngine, map: &ModelKeyValues) -> bool {
    contents(engine, b"").into_iter().eq(map.clone())
}

fn put(key: impl AsRef<[u8]>, length: usize) -> PutOrDelete {
    (key.as_ref().to_vec(), Some(vec![length as u8; length]))
}

/// Copies a log directory, and starts over if segment preallocation renames a file meanwhile.
fn copy_dir(from: &Path) -> tempfile::TempDir {
    loop {
        let to = tempfile::tempdir().unwrap();
        // The file of an obsolete segment may be recycled while it is being copied.
        let one = |entry: fs::DirEntry| {
            fs::copy(entry.path(), to.path().join(entry.file_name()))?;
            fs::metadata(entry.path())
        };
        let copied: io::Result<Vec<_>> = fs::read_dir(from).unwrap().map(|entry| one(entry?)).collect();
        match copied {
            Ok(_) => return to,
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::NotFound),
        }
    }
}

fn segment_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:08x}.log"))
}

fn changes() -> impl Strategy<Value = Vec<PutOrDelete>> {
    let key = (0u8..24).prop_map(|n| if n < 20 { vec![b'k', n] } else { vec![n; 40] });
    let length = prop_oneof![8 => 0usize..200, 1 => 1000usize..9000];
    let value = prop::option::weighted(0.7, (any::<u8>(), length).prop_map(|(n, length)| vec![n; length]));
    prop::collection::vec((key, value), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn log_engine_matches_model_across_restarts_and_crashes(batches in prop::collection::vec((changes(), 0u8..12), 1..60)) {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = open(dir.path()).unwrap();
        let mut map = ModelKeyValues::new();
        for (changes, action) in batches {
            engine.commit(&batch(&changes)).unwrap();
            apply(&mut map, &changes);
            match action {
                0 => {
                    drop(engine);
                    engine = open(dir.path()).unwrap();
                }
                1 => {
                    let image = crash_image(&engine);
                    prop_assert!(has_contents(&open(image.path()).unwrap(), &map));
                }
                _ => {}
            }
        }
        prop_assert!(has_contents(&engine, &map));
        let below = contents(&engine, b"k");
        prop_assert!(below.into_iter().eq(map.clone().into_iter().filter(|(key, _)| key.starts_with(b"k"))));
    }
}

/// Returns a copy of the files that a crash at this moment would leave.
fn crash_image(engine: &LogEngine) -> tempfile::TempDir {
    if let Some(preparing) = &engine.preallocation {
        // Wait for segment preallocation, so that it renames no file while the directory is copied.
        preparing.wait();
    }
    copy_dir(engine.disk.dir())
}

/// Returns the files left by a crash after committing `batches`.
fn crash_image_after(batches: &[Vec<PutOrDelete>]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    for changes in batches.iter() {
        engine.commit(&batch(changes)).unwrap();
    }
    crash_image(&engine)
}

/// Returns three batches whose frames differ in length.
fn three_batches() -> Vec<Vec<PutOrDelete>> {
    vec![vec![put("a", 10), put("b", 33)], vec![put("a", 21), (b"b".to_vec(), None)], vec![put("c", 5)]]
}

#[test]
fn directory_lock_is_released_although_child_inherited_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let (_, lock) = SegmentDir::lock(dir.path()).unwrap();
    let _inherited = lock.0.try_clone().unwrap();

    drop(lock);
    assert!(SegmentDir::lock(dir.path()).is_ok());
}

#[test]
fn log_never_serves_corrupted_byte() {
    let batches = three_batches();
    let dir = crash_image_after(&batches);
    let mut old = ModelKeyValues::new();
    let mut new = ModelKeyValues::new();
    batches.iter().take(2).for_each(|changes| apply(&mut old, changes));
    for changes in batches.iter() {
        apply(&mut new, changes);
    }
    let path = segment_path(dir.path(), 1);
    let whole = fs::read(&path).unwrap();
    let engine = open(dir.path()).unwrap();
    let end = engine.extents[&1].end as usize;
    drop(engine);
    let mut rejected = 0;
    let mut dropped = 0;
    for at in 0..end + 64 {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x41;
        fs::write(&path, bytes).unwrap();
        match open(dir.path()) {
            Ok(engine) if has_contents(&engine, &old) => dropped += 1,
            Ok(engine) => assert!(has_contents(&engine, &new), "byte {at}"),
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "byte {at}: {error}");
                rejected += 1;
            }
        }
        // Opening the log writes nothing, so only the last commit's frame can be mistaken for a torn write
        // and dropped.
        let last = frame::padded_len(frame::ENTRY_HEADER_LEN + 1 + 5);
        assert!(dropped <= last, "only what looks like it was being written may be dropped");
        assert!(at >= end - last || dropped == 0, "byte {at}");
    }
    assert!(rejected > 100 && dropped > 30, "{rejected} {dropped}");
}

#[test]
fn cleanly_closed_log_detects_corruption_of_last_commit() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    engine.commit(&batch(&[put("a", 30)])).unwrap();
    let end = engine.extents[&1].end as usize;
    drop(engine);
    let whole = fs::read(segment_path(dir.path(), 1)).unwrap();
    for at in SEGMENT_HEADER_LEN as usize..end - 2 {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x41;
        fs::write(segment_path(dir.path(), 1), bytes).unwrap();
        let error = open(dir.path()).err().map(|error| error.kind());
        assert_eq!(error, Some(io::ErrorKind::InvalidData), "byte {at}");
    }
}

#[test]
fn recovery_rejects_truncated_file_and_drops_torn_write() {
    let batches = three_batches();
    let dir = crash_image_after(&batches);
    let path = segment_path(dir.path(), 1);
    let whole = fs::read(&path).unwrap();
    let ends: Vec<usize> = (0..=3)
        .map(|count| {
            let frames = batches.iter().take(count);
            let length = |changes: &Vec<PutOrDelete>| {
                changes.iter().map(|(key, value)| 8 + key.len() + value.as_ref().map_or(0, Vec::len)).sum()
            };
            SEGMENT_HEADER_LEN as usize
                + frames.map(|changes| frame::padded_len(length(changes))).sum::<usize>()
        })
        .collect();
    for at in 0..=*ends.last().unwrap() {
        fs::write(&path, &whole[..at]).unwrap();
        assert_eq!(open(dir.path()).unwrap_err().kind(), io::ErrorKind::InvalidData, "cut at {at}");
        if at < SEGMENT_HEADER_LEN as usize {
            continue;
        }
        // Simulate a torn write: nothing after this offset reached the disk.
        let torn = [&whole[..at], &vec![0; whole.len() - at]].concat();
        fs::write(&path, torn).unwrap();
        fs::remove_file(dir.path().join(head::HEAD_FILE_NAME)).unwrap();
        let count = ends.iter().filter(|end| **end <= at).count() - 1;
        let mut map = ModelKeyValues::new();
        batches.iter().take(count).for_each(|changes| apply(&mut map, changes));
        let mut engine = open(dir.path()).unwrap();
        // A frame that lost only its trailing padding is still valid.
        let mut more = map.clone();
        batches.iter().skip(count).take(1).for_each(|changes| apply(&mut more, changes));
        assert!(has_contents(&engine, &map) || has_contents(&engine, &more), "torn at {at}");
        let map: ModelKeyValues = contents(&engine, b"").into_iter().collect();
        engine.commit(&batch(&[put("after", 3)])).unwrap();
        drop(engine);
        let mut after = map;
        apply(&mut after, &[put("after", 3)]);
        assert!(has_contents(&open(dir.path()).unwrap(), &after), "torn at {at}");
    }
}

#[test]
fn recovery_rejects_missing_segment() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    for n in 0..40u8 {
        engine.commit(&batch(&[put([b'k', n], 900)])).unwrap();
    }
    drop(engine);
    let segments: Vec<u32> = SegmentDir::lock(dir.path()).unwrap().0.segments().unwrap();
    assert!(segments.len() > 3);
    for number in segments.iter().take(segments.len() - 2) {
        let image = copy_dir(dir.path());
        fs::remove_file(segment_path(image.path(), *number)).unwrap();
        let error = open(image.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "without {number}: {error}");
    }
}

/// Overlapping writes may reach the disk in any order. A frame after a torn one was never acknowledged, and
/// is dropped too.
#[test]
fn recovery_drops_frame_after_unsynced_torn_frame() {
    let dir = crash_image_after(&[vec![put("a", 10)]]);
    let disk = SegmentDir::lock(dir.path()).unwrap().0;
    let end = SEGMENT_HEADER_LEN + frame::padded_len(8 + 1 + 10) as u32;
    let later = |synced: u64, at: u32| {
        let mut buffer = Vec::new();
        frame::encode(&mut buffer, &[&batch(&[put("c", 10)])]).unwrap();
        frame::seal(&mut buffer, 1, FrameMeta { sequence: 3, synced, oldest: 1 });
        disk.write(&disk.open_for_write(1).unwrap(), &buffer, at).unwrap();
    };
    later(1, end + 40);
    let mut engine = open(dir.path()).unwrap();
    let mut map = ModelKeyValues::new();
    apply(&mut map, &[put("a", 10)]);
    assert!(has_contents(&engine, &map));
    // A new frame that ends exactly where the dropped frame starts must not resurrect it.
    engine.commit(&batch(&[put("b", 7)])).unwrap();
    apply(&mut map, &[put("b", 7)]);
    assert_eq!(engine.extents[&1].end, end + 40);
    let image = crash_image(&engine);
    assert!(has_contents(&open(image.path()).unwrap(), &map));
    drop(engine);

    let dir = crash_image_after(&[vec![put("a", 10)]]);
    let disk = SegmentDir::lock(dir.path()).unwrap().0;
    let mut buffer = Vec::new();
    frame::encode(&mut buffer, &[&batch(&[put("c", 10)])]).unwrap();
    frame::seal(&mut buffer, 1, FrameMeta { sequence: 3, synced: 2, oldest: 1 });
    disk.write(&disk.open_for_write(1).unwrap(), &buffer, end + 40).unwrap();
    drop(disk);
    assert_eq!(open(dir.path()).unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn log_directory_lock_excludes_second_engine() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path()).unwrap();
    assert_eq!(open(dir.path()).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
    drop(engine);
    open(dir.path()).unwrap();
}

/// Returns the changes of round `n`: a few long-lived keys among frequently overwritten ones.
fn churn(n: usize) -> Vec<PutOrDelete> {
    let mut changes = vec![put(format!("churn/{}", n % 5), 700)];
    if n.is_multiple_of(40) {
        changes.push(put(format!("stays/{n:04}"), 300));
    }
    if n % 40 == 20 {
        changes.push((format!("stays/{:04}", n - 20).into_bytes(), (n % 80 == 20).then(|| vec![1; 10])));
    }
    changes
}

#[test]
fn garbage_collection_bounds_disk_usage_and_write_amplification() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    let mut map = ModelKeyValues::new();
    let mut committed_bytes = 0;
    let mut peak_bytes = 0;
    for n in 0..2000 {
        let changes = churn(n);
        committed_bytes += changes
            .iter()
            .map(|(key, value)| 40 + key.len() + value.as_ref().map_or(0, Vec::len))
            .sum::<usize>();
        engine.commit(&batch(&changes)).unwrap();
        apply(&mut map, &changes);
        peak_bytes = peak_bytes.max(engine.disk_bytes());
    }
    let live: usize = map.iter().map(|(key, value)| 8 + key.len() + value.len()).sum();
    assert_eq!(engine.index.bytes(), live as u64);
    assert!(peak_bytes <= 2 * live as u64 + 5 * u64::from(SMALL_SEGMENTS.max), "{peak_bytes} for {live}");
    let written = engine.last_frame.sequence;
    assert_eq!(written, 2000, "moving takes no write of its own");
    assert!(
        engine.current as usize * SMALL_SEGMENTS.min as usize <= 4 * committed_bytes,
        "{} segments",
        engine.current
    );
    drop(engine);
    assert!(has_contents(&open(dir.path()).unwrap(), &map));
}

#[test]
fn fifo_workload_frees_segments_without_moving_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    for n in 0u32..1000 {
        let mut changes = vec![put(n.to_be_bytes(), 500)];
        if let Some(old) = n.checked_sub(20) {
            changes.push((old.to_be_bytes().to_vec(), None));
        }
        engine.commit(&batch(&changes)).unwrap();
        assert_eq!(engine.moved.len(), 0);
    }
    assert!(engine.disk_bytes() <= 5 * u64::from(SMALL_SEGMENTS.max), "{}", engine.disk_bytes());
}

/// Crashes at every I/O step, with none, part or all of the current write on disk, and checks the recovered state.
#[test]
fn crash_at_any_io_operation_loses_no_acknowledged_write() {
    let rounds = 120;
    let counting = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_faulty(counting.path(), &faults).unwrap();
    (0..rounds).for_each(|n| engine.commit(&batch(&churn(n))).unwrap());
    assert!(engine.index.oldest_live_segment() > Some(2), "segments were emptied");
    drop(engine);
    for stop in 0..faults.steps() {
        let dir = tempfile::tempdir().unwrap();
        let faults = faults::FaultInjector::default();
        faults.crash_after(stop, stop % 11);
        let mut map = ModelKeyValues::new();
        let mut next = ModelKeyValues::new();
        if let Ok(mut engine) = open_faulty(dir.path(), &faults) {
            for n in 0..rounds {
                apply(&mut next, &churn(n));
                if engine.commit(&batch(&churn(n))).is_err() {
                    faults.repair();
                    assert!(engine.commit(&batch(&[])).is_err(), "a failure is final");
                    break;
                }
                apply(&mut map, &churn(n));
            }
        }
        faults.repair();
        let engine = open(dir.path()).unwrap();
        assert!(has_contents(&engine, &map) || has_contents(&engine, &next), "stopped after {stop} steps");
    }
}

/// Injects a shortage at every I/O step, with partial writes, for one or two commit attempts.
#[test]
fn commit_retry_succeeds_after_shortage() {
    let rounds = 120;
    let counting = tempfile::tempdir().unwrap();
    let faults = faults::FaultInjector::default();
    let mut engine = open_faulty(counting.path(), &faults).unwrap();
    (0..rounds).for_each(|n| engine.commit(&batch(&churn(n))).unwrap());
    drop(engine);
    let opening = 12;
    for stop in opening..faults.steps() {
        let dir = tempfile::tempdir().unwrap();
        let faults = faults::FaultInjector::default();
        let mut engine = open_faulty(dir.path(), &faults).unwrap();
        let shortages = [
            Errno::NOSPC,
            Errno::MFILE,
            Errno::NOSPC,
            Errno::NFILE,
            Errno::NOMEM,
            Errno::AGAIN,
            Errno::DQUOT,
        ];
        faults.shortage_after(stop - opening, stop % 11, shortages[stop % shortages.len()]);
        let mut map = ModelKeyValues::new();
        for n in 0..rounds {
            let mut changes = churn(n);
            if engine.commit(&batch(&changes)).is_err() {
                assert!(engine.can_retry_commit(), "after {stop} steps");
                if stop % 2 == 0 {
                    assert!(engine.commit(&batch(&changes)).is_err(), "it is still full");
                }
                faults.repair();
                // The retried batch may include further changes.
                changes.extend(churn(n + 1));
                engine.commit(&batch(&changes)).unwrap();
            }
            apply(&mut map, &changes);
        }
        assert!(has_contents(&engine, &map), "after {stop} steps");
        drop(engine);
        assert!(has_contents(&open(dir.path()).unwrap(), &map), "opened again, after {stop} steps");
    }
}

/// The remains of a torn write must not be mistaken for a frame written after a later restart.
#[test]
fn log_recovers_from_repeated_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let mut map = ModelKeyValues::new();
    for run in 0..60 {
        let faults = faults::FaultInjector::default();
        let mut engine = open_faulty(dir.path(), &faults).unwrap();
        assert!(has_contents(&engine, &map), "life {run}");
        faults.crash_after(1 + run % 13, run % 10);
        for n in 0.. {
            let changes = churn(run * 7 + n);
            if engine.commit(&batch(&changes)).is_err() {
                break;
            }
            apply(&mut map, &changes);
        }
        drop(engine);
    }
}

#[test]
fn log_accepts_batch_larger_than_segment() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    let mut map = ModelKeyValues::new();
    for changes in
        [vec![put("large", 700_000)], vec![put("small", 1)], vec![put("large", 10)], vec![put("l2", 90_000)]]
    {
        engine.commit(&batch(&changes)).unwrap();
        apply(&mut map, &changes);
    }
    for n in 0..100 {
        engine.commit(&batch(&churn(n))).unwrap();
        apply(&mut map, &churn(n));
    }
    drop(engine);
    let engine = open(dir.path()).unwrap();
    assert!(has_contents(&engine, &map));
    assert!(engine.disk_bytes() < 500_000, "the large segment is gone");
}

/// Defragmentation reclaims garbage while commits continue, and is safe against a crash after any step.
#[test]
fn defragmentation_reclaims_space_and_survives_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    let mut map = ModelKeyValues::new();
    let mut commit = |engine: &mut LogEngine, changes: &[PutOrDelete]| {
        engine.commit(&batch(changes)).unwrap();
        apply(&mut map, changes);
        map.clone()
    };
    for n in 0..200 {
        commit(&mut engine, &[put(format!("stays/{n:03}"), 300), put("goes", 700)]);
    }
    let before = engine.disk_bytes();
    assert!(before > engine.index.bytes() * 5 / 4, "there is something to give back");
    let mut parts = 0;
    let mut expected = ModelKeyValues::new();
    while engine.defragment().unwrap() {
        parts += 1;
        expected = commit(&mut engine, &[put(format!("new/{parts}"), 10)]);
        let image = copy_dir(dir.path());
        assert!(has_contents(&open(image.path()).unwrap(), &expected), "after {parts} parts");
    }
    assert!(parts > 1, "{parts}");
    let needed = engine.index.bytes();
    let used = engine.disk_bytes();
    assert!(used < before && used <= needed + needed / 2, "{used} of {before} for {needed}");
    let files: u64 =
        fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(files <= needed + 3 * u64::from(SMALL_SEGMENTS.max), "{files} for {needed}");
    drop(engine);
    assert!(has_contents(&open(dir.path()).unwrap(), &expected));
}

/// Moving a corrupt value must not give it a new, valid checksum.
#[test]
fn garbage_collection_fails_on_corrupt_frame() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = open(dir.path()).unwrap();
    engine.commit(&batch(&[put("stays", 100)])).unwrap();
    let file = fs::File::options().write(true).open(segment_path(dir.path(), 1)).unwrap();
    file.write_all_at(b"!", u64::from(SEGMENT_HEADER_LEN) + 60).unwrap();
    let error = (0..1000).find_map(|n| engine.commit(&batch(&[put(format!("{}", n % 3), 700)])).err());
    assert_eq!(error.map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
    assert!(engine.commit(&batch(&[])).is_err(), "a failure is final");
}

#[test]
fn large_scan_reads_ahead_and_stops_on_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = LogEngine::open(dir.path()).unwrap();
    let mut map = ModelKeyValues::new();
    for n in 0..40u8 {
        let changes: Vec<_> = (0..30u8).map(|m| put([n % 32, m], 9000 + usize::from(m))).collect();
        engine.commit(&batch(&changes)).unwrap();
        apply(&mut map, &changes);
    }
    assert!(engine.index.bytes() > 8 << 20);
    assert!(has_contents(&engine, &map));
    let mut seen = 0;
    let stopped = engine.scan(b"", &mut |_, _| {
        seen += 1;
        if seen == 5 { Err(io::ErrorKind::Other.into()) } else { Ok(()) }
    });
    assert!(stopped.is_err() && seen == 5);
    drop(engine);
    assert!(has_contents(&LogEngine::open(dir.path()).unwrap(), &map));
}
