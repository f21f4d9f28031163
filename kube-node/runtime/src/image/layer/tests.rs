mod compat;
mod limits;

use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};

use sha2::{Digest, Sha256};
use tar::EntryType;

use super::*;

/// Extracts a layer and inherits directory metadata from the lower layers.
fn unpack(archive: &[u8], target: &Path, lower_dirs: &[PathBuf]) -> io::Result<ExtractedLayer> {
    extract(archive, target, MemoryLimits::default(), &CancellationToken::new())
        .and_then(|extracted| extracted.inherit_from_lower(target, lower_dirs).map(|()| extracted))
}

struct TarBuilder(tar::Builder<Vec<u8>>);

impl TarBuilder {
    fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    /// Adds an entry with its name written verbatim, even if the name is malicious.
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

    /// Adds a directory with the given mode.
    fn dir(self, name: &str, mode: u32) -> Self {
        let mut header = header(EntryType::Directory, 0);
        header.set_mode(mode);
        header.set_path(name).unwrap();
        header.set_cksum();
        self.append(&header, b"")
    }

    /// Adds a PAX header that sets these xattrs on the next entry.
    fn xattrs(self, attributes: &[(&str, &[u8])]) -> Self {
        let record = |(name, value): &(&str, &[u8])| {
            let rest = [format!(" SCHILY.xattr.{name}=").as_bytes(), value, b"\n"].concat();
            // A PAX record's length includes its own digits.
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

    /// Unpacks the archive into `layer/` in a new temporary directory.
    fn unpack(self) -> (tempfile::TempDir, io::Result<ExtractedLayer>) {
        let dir = tempfile::tempdir().unwrap();
        let result = unpack_to(&dir.path().join("layer"), &self.bytes(), &[]);
        (dir, result)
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

fn unpack_to(dir: &Path, archive: &[u8], lower_dirs: &[PathBuf]) -> io::Result<ExtractedLayer> {
    std::fs::create_dir(dir).unwrap();
    unpack(archive, dir, lower_dirs)
}

#[test]
fn extract_preserves_files_links_and_metadata() {
    let tar = TarBuilder::new()
        .file("./a/b/file", "text")
        .symlink("a/link", "b/file")
        .hard_link("a/hard", "/a/b/file");
    let (dir, result) = tar.unpack();
    result.unwrap();
    let layer = dir.path().join("layer");
    assert_eq!(std::fs::read_to_string(layer.join("a/link")).unwrap(), "text");
    let meta = std::fs::metadata(layer.join("a/hard")).unwrap();
    assert_eq!((meta.nlink(), meta.mode() & 0o7777, meta.mtime()), (2, 0o640, 1000));
}

#[test]
fn diff_id_is_independent_of_compression() {
    let bytes = TarBuilder::new().file("f", &"text".repeat(100_000)).bytes();
    let unpack_fresh = |bytes: &[u8]| unpack(bytes, tempfile::tempdir().unwrap().path(), &[]).unwrap();
    let plain = unpack_fresh(&bytes);
    assert_eq!(plain.diff_id, format_digest(&Sha256::digest(&bytes)));
    // Both gzip and Zstandard allow multiple frames, and Zstandard also allows skippable frames such as chunk
    // indexes.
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
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.include_checksum(true).unwrap();
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn extract_rejects_damaged_zstd_frames() {
    let frame = zstd(&TarBuilder::new().file("f", "text").bytes());
    let mut wrong_checksum = frame.clone();
    *wrong_checksum.last_mut().unwrap() ^= 1;

    for (case, bytes) in [
        ("wrong checksum", wrong_checksum),
        ("truncated second frame", [&frame, &frame[..10]].concat()),
        ("truncated skippable frame", [&frame[..], &[0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1]].concat()),
        ("trailing garbage", [&frame[..], b"not a frame"].concat()),
    ] {
        assert!(unpack(&bytes, tempfile::tempdir().unwrap().path(), &[]).is_err(), "{case}");
    }
}

#[test]
fn extract_rejects_oversized_zstd_window_and_headers() {
    // An empty frame with a window of 2^log bytes (RFC 8878, section 3.1.1.1.2).
    let frame = |log: u8| [0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) << 3, 1, 0, 0];
    unpack(&frame(27), tempfile::tempdir().unwrap().path(), &[]).unwrap();
    let refused =
        |bytes: &[u8]| unpack(bytes, tempfile::tempdir().unwrap().path(), &[]).unwrap_err().to_string();
    assert!(refused(&frame(28)).contains("limit of 128 MiB"), "{}", refused(&frame(28)));
    let long = "x".repeat(5 << 20);
    let named = TarBuilder::new().entry(EntryType::GNULongName, "././@LongLink", "", &long).file("f", "");
    assert!(refused(&named.bytes()).contains("headers of an entry are too long"));
}

#[test]
fn extract_prevents_path_traversal_and_symlink_escape() {
    for (case, tar) in [
        ("parent", TarBuilder::new().file("../out", "x")),
        ("parent inside", TarBuilder::new().file("a/../../out", "x")),
        ("symlink", TarBuilder::new().symlink("up", "..").file("up/out", "x")),
        ("absolute symlink", TarBuilder::new().symlink("up", "/").file("up/tmp-kube-node-escape", "x")),
        ("symlink chain", TarBuilder::new().symlink("a", "../..").symlink("b", "a/..").file("b/out", "x")),
        ("symlink as file", TarBuilder::new().symlink("f", "../out").file("f", "x")),
    ] {
        let (dir, _any) = tar.unpack();
        assert!(!dir.path().join("out").exists(), "{case}");
        assert!(!Path::new("/tmp-kube-node-escape").exists(), "{case}");
    }
}

#[test]
fn hard_link_cannot_escape_layer() {
    let (dir, result) =
        TarBuilder::new().symlink("up", "../..").hard_link("passwd", "up/etc/passwd").unpack();
    assert!(result.is_err());
    assert!(!dir.path().join("layer/passwd").exists());
    assert!(TarBuilder::new().hard_link("x", "../../etc/passwd").unpack().1.is_err());
}

#[test]
fn truncated_archive_is_rejected() {
    let bytes = TarBuilder::new().file("f", &"x".repeat(5000)).bytes();
    let zstd = zstd(&bytes);
    for cut in [&bytes[..2000], &gzip(&bytes)[..50], &zstd[..zstd.len() - 5], &zstd[..5]] {
        assert!(unpack(cut, tempfile::tempdir().unwrap().path(), &[]).is_err());
    }
}

#[test]
fn as_root_whiteouts_are_converted_to_overlayfs_format() {
    if !test_support::require_root() {
        return;
    }
    let (dir, result) = TarBuilder::new().file("a/.wh.gone", "").file("b/.wh..wh..opq", "").unpack();
    result.unwrap();
    let layer = dir.path().join("layer");
    let meta = std::fs::symlink_metadata(layer.join("a/gone")).unwrap();
    assert!(meta.file_type().is_char_device() && meta.rdev() == 0);
    let mut value = [0; 8];
    let n = rustix::fs::getxattr(layer.join("b"), c"trusted.overlay.opaque", &mut value).unwrap();
    assert_eq!(&value[..n], b"y");
}

fn get_xattr(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 100];
    rustix::fs::lgetxattr(path, name, &mut value).ok().map(|length| value[..length].to_vec())
}

#[test]
fn as_root_forbidden_xattrs_are_skipped() {
    if !test_support::require_root() {
        return;
    }
    // The file capabilities `cap_dac_override,cap_fowner=ep`, whose second word starts with a newline byte.
    let capability = [&[1, 0, 0, 2, 0x0a][..], &[0; 15]].concat();
    let attributes: [(&str, &[u8]); 5] = [
        ("trusted.overlay.opaque", b"y"),
        ("trusted.overlay.redirect", b"/etc"),
        ("user.overlay.redirect", b"/etc"),
        ("security.capability", &capability),
        ("security.selinux", b"system_u:object_r:etc_t:s0"),
    ];
    let tar =
        TarBuilder::new().xattrs(&attributes).dir("folder", 0o755).xattrs(&attributes).file("file", "x");
    let (dir, result) = tar.unpack();
    result.unwrap();
    for name in ["folder", "file"] {
        let path = dir.path().join("layer").join(name);
        let set = attributes.map(|(name, _)| get_xattr(&path, name));
        assert_eq!(set, [None, None, None, Some(capability.clone()), None], "{name}");
    }
}

/// Returns a directory's mode, UID and mtime.
fn dir_metadata(dir: &Path) -> (u32, u32, i64) {
    let meta = std::fs::metadata(dir).unwrap();
    (meta.mode() & 0o7777, meta.uid(), meta.mtime())
}

#[test]
fn implicit_directories_inherit_metadata_from_lower_layers() {
    let data = tempfile::tempdir().unwrap();
    let path_of = |name: &str| data.path().join(name);
    let base = TarBuilder::new().dir("tmp", 0o1777).dir("srv", 0o750).dir("srv/in", 0o700).dir("own", 0o711);
    unpack_to(&path_of("base"), &base.bytes(), &[]).unwrap();
    std::fs::set_permissions(path_of("base"), std::fs::Permissions::from_mode(0o751)).unwrap();
    let next = TarBuilder::new().file("tmp/a", "").file("srv/in/a", "").dir("own", 0o700).file("fresh/a", "");
    unpack_to(&path_of("next"), &next.bytes(), &[path_of("base")]).unwrap();
    let euid = rustix::process::geteuid().as_raw();
    let next = path_of("next");
    assert_eq!(dir_metadata(&next.join("tmp")), (0o1777, euid, 1000));
    assert_eq!(dir_metadata(&next.join("srv")), (0o750, euid, 1000));
    assert_eq!(dir_metadata(&next.join("srv/in")), (0o700, euid, 1000));
    assert_eq!(dir_metadata(&next.join("own")).0, 0o700, "this one is named");
    assert_eq!(dir_metadata(&next.join("fresh")).0, 0o755, "nothing is beneath");
    assert_eq!(dir_metadata(&next).0, 0o751, "the root is a folder too");
    // Metadata comes from the topmost lower layer that has the directory, skipping layers without it.
    unpack_to(&path_of("empty"), &TarBuilder::new().bytes(), &[path_of("base"), next.clone()]).unwrap();
    let lower_dirs = [path_of("base"), next, path_of("empty")];
    unpack_to(&path_of("last"), &TarBuilder::new().file("own/b", "").file("srv/b", "").bytes(), &lower_dirs)
        .unwrap();
    assert_eq!(dir_metadata(&path_of("last/own")), (0o700, euid, 1000));
    assert_eq!(dir_metadata(&path_of("last/srv")), (0o750, euid, 1000));
}

#[test]
fn as_root_layer_inherits_no_mode_from_whited_out_lower_directory() {
    if !test_support::require_root() {
        return;
    }
    let data = tempfile::tempdir().unwrap();
    let path_of = |name: &str| data.path().join(name);
    let base = TarBuilder::new().dir("gone", 0o700).dir("all", 0o711).dir("all/in", 0o700);
    unpack_to(&path_of("base"), &base.bytes(), &[]).unwrap();
    let hiding = TarBuilder::new().file(".wh.gone", "").file("all/.wh..wh..opq", "");
    unpack_to(&path_of("hiding"), &hiding.bytes(), &[path_of("base")]).unwrap();
    assert_eq!(dir_metadata(&path_of("hiding/all")), (0o711, 0, 1000), "only what is in it is hidden");
    let last = TarBuilder::new().file("gone/a", "").file("all/in/a", "");
    unpack_to(&path_of("last"), &last.bytes(), &[path_of("base"), path_of("hiding")]).unwrap();
    assert_eq!(dir_metadata(&path_of("last/gone")).0, 0o755);
    assert_eq!(dir_metadata(&path_of("last/all/in")).0, 0o755);
    assert_eq!(dir_metadata(&path_of("last/all")).0, 0o711);
}
