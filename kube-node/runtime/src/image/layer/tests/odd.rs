//! Archives that are not as most are, and that containerd takes.

use super::*;

fn extracted(archive: &[u8]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    unpack(archive, folder.path(), &[]).unwrap();
    folder
}

fn read(layer: &tempfile::TempDir, path: &str) -> String {
    std::fs::read_to_string(layer.path().join(path)).unwrap()
}

#[test]
fn an_archive_may_end_with_its_last_byte_of_content() {
    let bytes = Tar::new().file("a", "first").file("b", "last").bytes();
    for end in [1540, 1541, 2048, 2560] {
        let folder = tempfile::tempdir().unwrap();
        let found = unpack(&bytes[..end], folder.path(), &[]).unwrap();
        assert_eq!(read(&folder, "b"), "last");
        assert_eq!(found.diff_id, digest_text(&Sha256::digest(&bytes[..end])));
    }
    assert!(unpack(&bytes[..1539], tempfile::tempdir().unwrap().path(), &[]).is_err());
    extracted(b"");
}

#[test]
fn a_fifo_has_blank_fields_and_its_mode() {
    let mut fifo = header(EntryType::Fifo, 0);
    fifo.set_path("pipe").unwrap();
    fifo.set_mode(0o666);
    fifo.as_old_mut().mtime.fill(0);
    fifo.set_cksum();
    let meta =
        std::fs::metadata(extracted(&Tar::new().append(&fifo, b"").bytes()).path().join("pipe")).unwrap();
    assert!(meta.file_type().is_fifo());
    assert_eq!((meta.mode() & 0o7777, meta.mtime()), (0o666, 0));
}

#[test]
fn sizes_and_checksums_are_read_as_go_does() {
    let (mut folder, mut empty) = (header(EntryType::Directory, 4096), header(EntryType::Regular, 0));
    folder.set_path("short").unwrap();
    folder.set_mode(0o750);
    folder.set_cksum();
    empty.set_path("é").unwrap();
    empty.as_old_mut().size.fill(0);
    empty.set_cksum();
    let signed = format!("{:07o}\0", empty.cksum().unwrap() - 2 * 256);
    empty.as_old_mut().cksum.copy_from_slice(signed.as_bytes());
    let tar = Tar::new().entry(EntryType::GNULongName, "././@LongLink", "", "long").append(&folder, b"");
    let layer = extracted(&tar.append(&empty, b"").file("long/f", "x").bytes());
    assert_eq!((read(&layer, "é"), read(&layer, "long/f")), (String::new(), "x".into()));
    folder.as_old_mut().name[0] = b'S';
    assert!(Tar::new().append(&folder, b"").unpack().1.is_err(), "a wrong checksum stays wrong");
}

#[test]
fn sparse_files_have_their_holes() {
    let in_content = format!("{:\0<512}abc", "2\n1\n2\n5\n1\n");
    for (fields, content) in [
        ("size=8 offset=1 numbytes=2 offset=5 numbytes=1", "abc"),
        ("size=8 map=1,2,5,1", "abc"),
        ("major=1 minor=0 realsize=8", &in_content),
    ] {
        let record = |field: &str| format!("{} GNU.sparse.{field}\n", field.len() + 15);
        let records: String = fields.split(' ').chain(["name=f"]).map(record).collect();
        let tar = Tar::new().entry(EntryType::XHeader, "x", "", &records).file("GNUSparseFile.0/f", content);
        assert_eq!(read(&extracted(&tar.bytes()), "f"), "\0ab\0\0c\0\0", "{fields}");
    }
}

#[test]
fn names_are_read_as_go_does() {
    let mut folder = header(EntryType::Regular, 0);
    folder.as_old_mut().name[..4].copy_from_slice(b"old/");
    folder.set_mode(0o750);
    folder.set_cksum();
    let tar = Tar::new()
        .entry(EntryType::XGlobalHeader, "/tmp/GlobalHead.1", "", "6 a=b\n")
        .append(&folder, b"")
        .file("old/x/../f", "1");
    let layer = extracted(&tar.file("../g", "2").hard_link("g", "g").bytes());
    assert_eq!((read(&layer, "old/f"), read(&layer, "g")), ("1".into(), "2".into()));
    assert!(!layer.path().join("tmp").exists());
}

#[test]
fn a_later_entry_replaces_a_folder() {
    let layer = extracted(&Tar::new().folder("a", 0o755).file("a/b/c", "").file("a", "file").bytes());
    assert_eq!(read(&layer, "a"), "file");
}

#[test]
fn root_a_whiteout_is_about_the_layers_beneath() {
    if !test_support::require_root() {
        return;
    }
    for (what, tar) in [
        ("then a folder", Tar::new().file(".wh.a", "").folder("a", 0o755).file("a/f", "x")),
        ("then a file in it", Tar::new().file(".wh.a", "").file("a/f", "x")),
        ("after the folder", Tar::new().file("a/f", "x").file(".wh.a", "").file("a/.wh.f", "")),
        ("a link instead", Tar::new().symlink("a", "b").folder("a", 0o755).file("a/f", "x")),
    ] {
        let layer = extracted(&tar.bytes());
        assert_eq!(read(&layer, "a/f"), "x", "{what}");
        assert_eq!(
            attribute(&layer.path().join("a"), "trusted.overlay.opaque"),
            Some(b"y".to_vec()),
            "{what}"
        );
    }
    for name in [".wh.", ".wh..", ".wh..."] {
        assert!(Tar::new().file(name, "").unpack().1.is_err(), "{name}");
    }
}
