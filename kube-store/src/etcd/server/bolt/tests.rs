//! Round-trip and corruption tests for the bbolt reader and writer.

use std::io::Cursor;

use proptest::prelude::*;

use super::read::BoltReader;
use super::write::{BoltWriter, BucketBuilder};

type KeyValuePairs = Vec<(Vec<u8>, Vec<u8>)>;

fn write(buckets: &[(&str, KeyValuePairs)]) -> Vec<u8> {
    let mut writer = BoltWriter::new(Cursor::new(Vec::new())).unwrap();
    for (name, entries) in buckets {
        let mut bucket = BucketBuilder::default();
        for (key, value) in entries {
            writer.add(&mut bucket, key, value).unwrap();
        }
        writer.finish_bucket(name.as_bytes(), bucket).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn read(file: &[u8], bucket: &str) -> crate::Result<Option<KeyValuePairs>> {
    let mut entries = KeyValuePairs::new();
    let mut reader = BoltReader::open(Cursor::new(file), file.len() as u64)?;
    let found = reader.visit(bucket.as_bytes(), &mut |key, value| {
        entries.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(found.then_some(entries))
}

#[test]
fn bolt_buckets_of_all_sizes_round_trip() {
    let numbered = |n: u32, size: usize| (n.to_be_bytes().to_vec(), vec![n as u8; size]);
    let many: KeyValuePairs = (0..100_000).map(|n| numbered(n, 20)).collect();
    let large: KeyValuePairs = (0..5).map(|n| numbered(n, 10_000 * n as usize)).collect();
    let file = write(&[("many", many.clone()), ("large", large.clone()), ("empty", KeyValuePairs::new())]);
    assert_eq!(file.len() % 4096, 0);
    assert_eq!(read(&file, "many").unwrap().unwrap(), many);
    assert_eq!(read(&file, "large").unwrap().unwrap(), large);
    assert_eq!(read(&file, "empty").unwrap().unwrap(), KeyValuePairs::new());
    assert_eq!(read(&file, "none").unwrap(), None);
}

#[test]
fn bolt_file_of_page_sized_values_has_little_padding() {
    let entries: KeyValuePairs = (0..700u32).map(|n| (n.to_be_bytes().to_vec(), vec![1; 4100])).collect();
    let file = write(&[("key", entries.clone())]);

    assert!(file.len() < 700 * 5000, "{}", file.len());
    assert_eq!(read(&file, "key").unwrap().unwrap(), entries);
}

#[test]
fn bolt_reader_rejects_cyclic_tree() {
    let many: KeyValuePairs = (0..1000u32).map(|n| (n.to_be_bytes().to_vec(), vec![0; 40])).collect();
    let mut file = write(&[("many", many)]);
    // Make the first child of a branch page point to the branch itself.
    let branch = (3..file.len() / 4096).find(|page| file[page * 4096 + 8] == 1).unwrap();
    file[branch * 4096 + 24] = branch as u8;
    assert!(read(&file, "many").is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn bolt_reader_never_panics_on_corruption_or_truncation(at in 0usize..58_000, flip in 1u8.., cut in 0usize..58_000) {
        let entries: KeyValuePairs = (0..600u32).map(|n| (n.to_be_bytes().to_vec(), vec![1; 40])).collect();
        let mut file = write(&[("key", entries)]);
        if let Some(byte) = file.get_mut(at) {
            *byte ^= flip;
        }
        // The reader need not detect every corrupted byte: only meta pages have a checksum, and the
        // snapshot's checksum is verified elsewhere.
        let _ = read(&file, "key");
        file.truncate(cut);
        let _ = read(&file, "key");
    }

    #[test]
    fn bolt_reader_rejects_random_bytes(noise in proptest::collection::vec(any::<u8>(), 0..10_000)) {
        prop_assert!(read(&noise, "key").is_err());
    }
}
