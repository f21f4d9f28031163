//! Tests for unusual tar archives that containerd accepts.

use super::*;

fn extracted(archive: &[u8]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack(archive, dir.path(), &[]).unwrap();
    dir
}

fn read(layer: &tempfile::TempDir, path: &str) -> String {
    std::fs::read_to_string(layer.path().join(path)).unwrap()
}

#[test]
fn archive_without_trailing_padding_is_accepted() {
    let bytes = TarBuilder::new().file("a", "first").file("b", "last").bytes();
    for end in [1540, 1541, 2048, 2560] {
        let dir = tempfile::tempdir().unwrap();
        let found = unpack(&bytes[..end], dir.path(), &[]).unwrap();
        assert_eq!(read(&dir, "b"), "last");
        assert_eq!(found.diff_id, format_digest(&Sha256::digest(&bytes[..end])));
    }
    assert!(unpack(&bytes[..1539], tempfile::tempdir().unwrap().path(), &[]).is_err());
    extracted(b"");
}

#[test]
fn fifo_with_blank_header_fields_keeps_mode() {
    let mut fifo = header(EntryType::Fifo, 0);
    fifo.set_path("pipe").unwrap();
    fifo.set_mode(0o666);
    fifo.as_old_mut().mtime.fill(0);
    fifo.set_cksum();
    let meta =
        std::fs::metadata(extracted(&TarBuilder::new().append(&fifo, b"").bytes()).path().join("pipe"))
            .unwrap();
    assert!(meta.file_type().is_fifo());
    assert_eq!((meta.mode() & 0o7777, meta.mtime()), (0o666, 0));
}

#[test]
fn tar_sizes_and_checksums_are_parsed_like_go() {
    let mut dir = header(EntryType::Directory, 4096);
    let mut empty = header(EntryType::Regular, 0);
    dir.set_path("short").unwrap();
    dir.set_mode(0o750);
    dir.set_cksum();
    empty.set_path("é").unwrap();
    empty.as_old_mut().size.fill(0);
    empty.set_cksum();
    let signed = format!("{:07o}\0", empty.cksum().unwrap() - 2 * 256);
    empty.as_old_mut().cksum.copy_from_slice(signed.as_bytes());
    let tar = TarBuilder::new().entry(EntryType::GNULongName, "././@LongLink", "", "long").append(&dir, b"");
    let layer = extracted(&tar.append(&empty, b"").file("long/f", "x").bytes());
    assert_eq!((read(&layer, "é"), read(&layer, "long/f")), (String::new(), "x".into()));
    dir.as_old_mut().name[0] = b'S';
    assert!(TarBuilder::new().append(&dir, b"").unpack().1.is_err(), "a wrong checksum stays wrong");
}

#[test]
fn pax_sparse_files_are_extracted_with_holes() {
    let in_content = format!("{:\0<512}abc", "2\n1\n2\n5\n1\n");
    for (fields, content) in [
        ("size=8 offset=1 numbytes=2 offset=5 numbytes=1", "abc"),
        ("size=8 map=1,2,5,1", "abc"),
        ("major=1 minor=0 realsize=8", &in_content),
    ] {
        let record = |field: &str| format!("{} GNU.sparse.{field}\n", field.len() + 15);
        let records: String = fields.split(' ').chain(["name=f"]).map(record).collect();
        let tar =
            TarBuilder::new().entry(EntryType::XHeader, "x", "", &records).file("GNUSparseFile.0/f", content);
        assert_eq!(read(&extracted(&tar.bytes()), "f"), "\0ab\0\0c\0\0", "{fields}");
    }
}

#[test]
fn gnu_sparse_files_are_extracted_with_holes() {
    const SIZE: u64 = 4 << 20;
    let mut sparse = header(EntryType::GNUSparse, 512);
    sparse.as_mut_bytes()[257..265].copy_from_slice(b"ustar  \0");
    sparse.set_path("f").unwrap();
    let gnu = sparse.as_gnu_mut().unwrap();
    for (extent, (offset, length)) in gnu.sparse.iter_mut().zip([(512, 512), (SIZE, 0)]) {
        extent.set_offset(offset);
        extent.set_length(length);
    }
    gnu.set_real_size(SIZE);
    sparse.set_cksum();

    let layer = extracted(&TarBuilder::new().append(&sparse, &[b'a'; 512]).bytes());
    let metadata = layer.path().join("f").metadata().unwrap();
    assert_eq!(metadata.len(), SIZE);
    assert!(metadata.blocks() * 512 < SIZE / 2);
    assert_eq!(&read(&layer, "f")[511..513], "\0a");
}

#[test]
fn tar_entry_names_are_parsed_like_go() {
    let mut dir = header(EntryType::Regular, 0);
    dir.as_old_mut().name[..4].copy_from_slice(b"old/");
    dir.set_mode(0o750);
    dir.set_cksum();
    let tar = TarBuilder::new()
        .entry(EntryType::XGlobalHeader, "/tmp/GlobalHead.1", "", "6 a=b\n")
        .append(&dir, b"")
        .file("old/x/../f", "1");
    let layer = extracted(&tar.file("../g", "2").hard_link("g", "g").bytes());
    assert_eq!((read(&layer, "old/f"), read(&layer, "g")), ("1".into(), "2".into()));
    assert!(!layer.path().join("tmp").exists());
}

#[test]
fn later_tar_entry_replaces_directory() {
    let layer = extracted(&TarBuilder::new().dir("a", 0o755).file("a/b/c", "").file("a", "file").bytes());
    assert_eq!(read(&layer, "a"), "file");
}

#[test]
fn as_root_whiteout_affects_only_lower_layers() {
    if !test_support::require_root() {
        return;
    }
    for (case, tar) in [
        ("then a folder", TarBuilder::new().file(".wh.a", "").dir("a", 0o755).file("a/f", "x")),
        ("then a file in it", TarBuilder::new().file(".wh.a", "").file("a/f", "x")),
        ("after the folder", TarBuilder::new().file("a/f", "x").file(".wh.a", "").file("a/.wh.f", "")),
        ("a link instead", TarBuilder::new().symlink("a", "b").dir("a", 0o755).file("a/f", "x")),
    ] {
        let layer = extracted(&tar.bytes());
        assert_eq!(read(&layer, "a/f"), "x", "{case}");
        assert_eq!(
            get_xattr(&layer.path().join("a"), "trusted.overlay.opaque"),
            Some(b"y".to_vec()),
            "{case}"
        );
    }
    for name in [".wh.", ".wh..", ".wh..."] {
        assert!(TarBuilder::new().file(name, "").unpack().1.is_err(), "{name}");
    }
}
