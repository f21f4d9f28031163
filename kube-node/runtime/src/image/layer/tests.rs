mod odd;

use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};

use sha2::{Digest, Sha256};
use tar::EntryType;

use super::*;

/// Both steps.
fn unpack(archive: &[u8], target: &Path, beneath: &[PathBuf]) -> io::Result<Extracted> {
    extract(archive, target).and_then(|extracted| extracted.lay_on(target, beneath).map(|()| extracted))
}

struct Tar(tar::Builder<Vec<u8>>);

impl Tar {
    fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    /// Adds an entry whose name is written as it is, also a hostile one.
    fn entry(self, kind: EntryType, name: &str, link: &str, content: &str) -> Self {
        let mut header = header(kind, content.len());
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_cksum();
        self.append(&header, content.as_bytes())
    }

    fn file(self, name: &str, content: &str) -> Self {
        self.entry(EntryType::Regular, name, "", content)
    }

    fn symlink(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Symlink, name, target, "")
    }

    fn hard_link(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Link, name, target, "")
    }

    fn bytes(self) -> Vec<u8> {
        self.0.into_inner().unwrap()
    }

    /// Adds a folder with this mode.
    fn folder(self, name: &str, mode: u32) -> Self {
        let mut header = header(EntryType::Directory, 0);
        header.set_mode(mode);
        header.set_path(name).unwrap();
        header.set_cksum();
        self.append(&header, b"")
    }

    /// Adds an extended header for the next entry, with these attributes.
    fn attributes(self, attributes: &[(&str, &[u8])]) -> Self {
        let record = |(name, value): &(&str, &[u8])| {
            let rest = [format!(" SCHILY.xattr.{name}=").as_bytes(), value, b"\n"].concat();
            // The length counts its own digits.
            let length = (1..).find(|digits| (rest.len() + digits).to_string().len() == *digits).unwrap();
            [(rest.len() + length).to_string().as_bytes(), &rest].concat()
        };
        let records: Vec<u8> = attributes.iter().flat_map(record).collect();
        let mut header = header(EntryType::XHeader, records.len());
        header.set_path("attributes").unwrap();
        header.set_cksum();
        self.append(&header, &records)
    }

    fn append(mut self, header: &tar::Header, content: &[u8]) -> Self {
        self.0.append(header, content).unwrap();
        self
    }

    /// Unpacks into `layer/` of a fresh folder.
    fn unpack(self) -> (tempfile::TempDir, io::Result<Extracted>) {
        let folder = tempfile::tempdir().unwrap();
        let result = unpack_to(&folder.path().join("layer"), &self.bytes(), &[]);
        (folder, result)
    }
}

fn header(kind: EntryType, size: usize) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o640);
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    header.set_mtime(1000);
    header.set_size(size as u64);
    header
}

fn unpack_to(folder: &Path, archive: &[u8], beneath: &[PathBuf]) -> io::Result<Extracted> {
    std::fs::create_dir(folder).unwrap();
    unpack(archive, folder, beneath)
}

#[test]
fn files_links_and_folders_come_out_as_they_went_in() {
    let tar =
        Tar::new().file("./a/b/file", "text").symlink("a/link", "b/file").hard_link("a/hard", "/a/b/file");
    let (folder, result) = tar.unpack();
    result.unwrap();
    let layer = folder.path().join("layer");
    assert_eq!(std::fs::read_to_string(layer.join("a/link")).unwrap(), "text");
    let meta = std::fs::metadata(layer.join("a/hard")).unwrap();
    assert_eq!((meta.nlink(), meta.mode() & 0o7777, meta.mtime()), (2, 0o640, 1000));
}

#[test]
fn digests_are_those_of_the_archive_compressed_and_not() {
    let bytes = Tar::new().file("f", &"text".repeat(100_000)).bytes();
    let unpack_fresh = |bytes: &[u8]| unpack(bytes, tempfile::tempdir().unwrap().path(), &[]).unwrap();
    let plain = unpack_fresh(&bytes);
    assert_eq!(plain.diff_id, digest_text(&Sha256::digest(&bytes)));
    // Both formats may have their content in several parts, and Zstandard parts without any, as indexes of chunks are.
    let (one, other) = bytes.split_at(300_000);
    let index = [&[0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0][..], b"abc"].concat();
    for packed in [
        gzip(&bytes),
        [gzip(one), gzip(other)].concat(),
        zstd(&bytes),
        [zstd(one), index.clone(), zstd(other), index.clone()].concat(),
        [index, zstd(&bytes)].concat(),
    ] {
        let found = unpack_fresh(&packed);
        assert_eq!((&found.diff_id, found.bytes), (&plain.diff_id, bytes.len() as u64));
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(bytes).unwrap();
    gzip.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest)
}

#[test]
fn an_archive_cannot_make_the_node_keep_much_in_memory() {
    // A frame whose window, by RFC 8878, section 3.1.1.1.2, is 256 MiB.
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0, 18 << 3, 1, 0, 0];
    let refused =
        |bytes: &[u8]| unpack(bytes, tempfile::tempdir().unwrap().path(), &[]).unwrap_err().to_string();
    assert!(refused(&frame).contains("indow"), "{}", refused(&frame));
    let long = "x".repeat(5 << 20);
    let named = Tar::new().entry(EntryType::GNULongName, "././@LongLink", "", &long).file("f", "");
    assert!(refused(&named.bytes()).contains("headers of an entry are too long"));
}

#[test]
fn nothing_is_written_outside_of_the_layer() {
    for (what, tar) in [
        ("parent", Tar::new().file("../out", "x")),
        ("parent inside", Tar::new().file("a/../../out", "x")),
        ("symlink", Tar::new().symlink("up", "..").file("up/out", "x")),
        ("absolute symlink", Tar::new().symlink("up", "/").file("up/tmp-kube-node-escape", "x")),
        ("symlink chain", Tar::new().symlink("a", "../..").symlink("b", "a/..").file("b/out", "x")),
        ("symlink as file", Tar::new().symlink("f", "../out").file("f", "x")),
    ] {
        let (folder, _any) = tar.unpack();
        assert!(!folder.path().join("out").exists(), "{what}");
        assert!(!Path::new("/tmp-kube-node-escape").exists(), "{what}");
    }
}

#[test]
fn a_hard_link_cannot_reach_outside() {
    let (folder, result) = Tar::new().symlink("up", "../..").hard_link("passwd", "up/etc/passwd").unpack();
    assert!(result.is_err());
    assert!(!folder.path().join("layer/passwd").exists());
    assert!(Tar::new().hard_link("x", "../../etc/passwd").unpack().1.is_err());
}

#[test]
fn a_cut_archive_is_an_error() {
    let bytes = Tar::new().file("f", &"x".repeat(5000)).bytes();
    let zstd = zstd(&bytes);
    for cut in [&bytes[..2000], &gzip(&bytes)[..50], &zstd[..zstd.len() - 5], &zstd[..5]] {
        assert!(unpack(cut, tempfile::tempdir().unwrap().path(), &[]).is_err());
    }
}

#[test]
fn root_whiteouts_become_overlayfs_own() {
    if !test_support::require_root() {
        return;
    }
    let (folder, result) = Tar::new().file("a/.wh.gone", "").file("b/.wh..wh..opq", "").unpack();
    result.unwrap();
    let layer = folder.path().join("layer");
    let meta = std::fs::symlink_metadata(layer.join("a/gone")).unwrap();
    assert!(meta.file_type().is_char_device() && meta.rdev() == 0);
    let mut value = [0; 8];
    let n = rustix::fs::getxattr(layer.join("b"), c"trusted.overlay.opaque", &mut value).unwrap();
    assert_eq!(&value[..n], b"y");
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 100];
    rustix::fs::lgetxattr(path, name, &mut value).ok().map(|length| value[..length].to_vec())
}

#[test]
fn root_attributes_that_are_the_nodes_are_left_out() {
    if !test_support::require_root() {
        return;
    }
    // `cap_dac_override,cap_fowner=ep`: its second word begins with a line break.
    let capability = [&[1, 0, 0, 2, 0x0a][..], &[0; 15]].concat();
    let attributes: [(&str, &[u8]); 5] = [
        ("trusted.overlay.opaque", b"y"),
        ("trusted.overlay.redirect", b"/etc"),
        ("user.overlay.redirect", b"/etc"),
        ("security.capability", &capability),
        ("security.selinux", b"system_u:object_r:etc_t:s0"),
    ];
    let tar =
        Tar::new().attributes(&attributes).folder("folder", 0o755).attributes(&attributes).file("file", "x");
    let (folder, result) = tar.unpack();
    result.unwrap();
    for name in ["folder", "file"] {
        let path = folder.path().join("layer").join(name);
        let set = attributes.map(|(name, _)| attribute(&path, name));
        assert_eq!(set, [None, None, None, Some(capability.clone()), None], "{name}");
    }
}

/// Mode, owner and time of a folder.
fn looks(folder: &Path) -> (u32, u32, i64) {
    let meta = std::fs::metadata(folder).unwrap();
    (meta.mode() & 0o7777, meta.uid(), meta.mtime())
}

#[test]
fn folders_that_a_layer_does_not_name_are_as_beneath() {
    let data = tempfile::tempdir().unwrap();
    let place = |name: &str| data.path().join(name);
    let base =
        Tar::new().folder("tmp", 0o1777).folder("srv", 0o750).folder("srv/in", 0o700).folder("own", 0o711);
    unpack_to(&place("base"), &base.bytes(), &[]).unwrap();
    std::fs::set_permissions(place("base"), std::fs::Permissions::from_mode(0o751)).unwrap();
    let next = Tar::new().file("tmp/a", "").file("srv/in/a", "").folder("own", 0o700).file("fresh/a", "");
    unpack_to(&place("next"), &next.bytes(), &[place("base")]).unwrap();
    let me = rustix::process::geteuid().as_raw();
    let next = place("next");
    assert_eq!(looks(&next.join("tmp")), (0o1777, me, 1000));
    assert_eq!(looks(&next.join("srv")), (0o750, me, 1000));
    assert_eq!(looks(&next.join("srv/in")), (0o700, me, 1000));
    assert_eq!(looks(&next.join("own")).0, 0o700, "this one is named");
    assert_eq!(looks(&next.join("fresh")).0, 0o755, "nothing is beneath");
    assert_eq!(looks(&next).0, 0o751, "the root is a folder too");
    // Through a layer that does not have the folder, from the uppermost that does.
    unpack_to(&place("empty"), &Tar::new().bytes(), &[place("base"), next.clone()]).unwrap();
    let beneath = [place("base"), next, place("empty")];
    unpack_to(&place("last"), &Tar::new().file("own/b", "").file("srv/b", "").bytes(), &beneath).unwrap();
    assert_eq!(looks(&place("last/own")), (0o700, me, 1000));
    assert_eq!(looks(&place("last/srv")), (0o750, me, 1000));
}

#[test]
fn root_what_is_hidden_beneath_is_not_taken_over() {
    if !test_support::require_root() {
        return;
    }
    let data = tempfile::tempdir().unwrap();
    let place = |name: &str| data.path().join(name);
    let base = Tar::new().folder("gone", 0o700).folder("all", 0o711).folder("all/in", 0o700);
    unpack_to(&place("base"), &base.bytes(), &[]).unwrap();
    let hiding = Tar::new().file(".wh.gone", "").file("all/.wh..wh..opq", "");
    unpack_to(&place("hiding"), &hiding.bytes(), &[place("base")]).unwrap();
    assert_eq!(looks(&place("hiding/all")), (0o711, 0, 1000), "only what is in it is hidden");
    let last = Tar::new().file("gone/a", "").file("all/in/a", "");
    unpack_to(&place("last"), &last.bytes(), &[place("base"), place("hiding")]).unwrap();
    assert_eq!(looks(&place("last/gone")).0, 0o755);
    assert_eq!(looks(&place("last/all/in")).0, 0o755);
    assert_eq!(looks(&place("last/all")).0, 0o711);
}
