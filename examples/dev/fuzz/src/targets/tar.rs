#[rustfmt::skip]
#[path = "../../../../../kube-node/runtime/src/image/layer/headers.rs"]
mod headers;
#[rustfmt::skip]
#[path = "../../../../../kube-node/runtime/src/image/layer/sparse.rs"]
mod sparse;

use std::io::{self, Read};
use std::path::PathBuf;

use tar::{EntryType, Header};

use crate::Target;

/// A layer's entries are bounded in size, and depend neither on the checksums' signedness nor on short reads.
pub const TAR: Target = Target { name: "tar", check, seeds, max_memory: 16 << 20 };

const MAX_BYTES: u64 = 64 << 10;

#[derive(Debug, PartialEq)]
struct ParsedEntry {
    path: PathBuf,
    extents: Vec<sparse::Extent>,
    sparse_size: Option<u64>,
    content: Vec<u8>,
}

fn check(input: &[u8]) -> bool {
    let _ = parse(input);

    let mut archive = input.to_vec();
    // Few mutated headers would get past their checksum.
    for block in archive.as_chunks_mut().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        set_checksum(block, i32::from);
    }
    let entries = parse(&archive[..]).ok();

    if let Some(block) = archive.first_chunk_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        set_checksum(block, |byte| byte.cast_signed().into());
    }
    let (front, back) = archive.split_at(archive.len() / 3);
    assert_eq!(parse(front.chain(back)).ok(), entries);
    entries.is_some()
}

fn parse(archive: impl Read) -> io::Result<Vec<ParsedEntry>> {
    let mut entries = Vec::new();
    headers::for_each_entry(archive, MAX_BYTES, |entry, pax_header| {
        let path = sparse::name(pax_header).unwrap_or(&entry.path()?).to_owned();
        let stored = entry.size();
        let layout = sparse::layout(pax_header, entry, stored)?;

        let mut content = Vec::new();
        entry.take(MAX_BYTES + 1).read_to_end(&mut content)?;
        assert!(content.len() as u64 <= MAX_BYTES, "an entry expands to {stored} bytes");
        entries.push(ParsedEntry { path, extents: layout.extents, sparse_size: layout.size, content });
        Ok(())
    })?;
    Ok(entries)
}

fn set_checksum(block: &mut [u8; 512], value: fn(u8) -> i32) {
    let sum: i32 = block[..148].iter().chain(b"        ").chain(&block[156..]).copied().map(value).sum();
    if sum >= 0 {
        block[148..156].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let file = entry(EntryType::Regular, b"data");
    let pax = |records: &str| entry(EntryType::XHeader, records.as_bytes());
    let inline_map = entry(EntryType::Regular, format!("{:\0<512}data", "1\n5\n4\n").as_bytes());
    vec![
        // A directory with a size, and a last entry without padding.
        [&entry(EntryType::Directory, b"x")[..512], &file[..516]].concat(),
        [entry(EntryType::GNULongName, b"long/name\0"), entry(EntryType::Symlink, b""), vec![0; 1024]]
            .concat(),
        [pax("21 GNU.sparse.size=9\n22 GNU.sparse.map=5,4\n9 size=4\n"), file].concat(),
        [pax("22 GNU.sparse.major=1\n25 GNU.sparse.realsize=9\n21 GNU.sparse.name=a\n"), inline_map].concat(),
        entry(EntryType::GNUSparse, b"data"),
    ]
}

fn entry(kind: EntryType, content: &[u8]) -> Vec<u8> {
    let size = content.len() as u64;
    let mut header = Header::new_gnu();
    header.set_path("dir/größe").expect("the path is relative");
    header.set_entry_type(kind);
    header.set_size(size);
    if let Some(gnu) = header.as_gnu_mut().filter(|_| kind.is_gnu_sparse()) {
        gnu.sparse[0].set_offset(512);
        gnu.sparse[0].set_length(size);
        gnu.set_real_size(512 + size);
    }
    header.set_cksum();

    let mut bytes = [header.as_bytes(), content].concat();
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}
