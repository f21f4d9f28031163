//! Archives that would take too much memory or time.

use super::*;

fn small_machine() -> MemoryLimits {
    MemoryLimits::for_machine(512 << 20)
}

fn extraction_error(archive: impl Read + Send, limits: MemoryLimits, cancel: &CancellationToken) -> String {
    let dir = tempfile::tempdir().unwrap();
    extract(archive, dir.path(), limits, cancel).unwrap_err().to_string()
}

#[test]
fn zstd_window_is_limited_by_the_machine() {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(27).unwrap();
    encoder.write_all(&TarBuilder::new().file("a", "text").bytes()).unwrap();
    let archive = encoder.finish().unwrap();
    let cancel = CancellationToken::new();

    let error = extraction_error(&archive[..], small_machine(), &cancel);
    assert_eq!(error, "the Zstandard window exceeds this machine's limit of 64 MiB");

    let dir = tempfile::tempdir().unwrap();
    extract(&archive[..], dir.path(), MemoryLimits::for_machine(1 << 30), &cancel).unwrap();
}

#[test]
fn endless_zeros_end_the_extraction() {
    let zeros = File::open("/dev/zero").unwrap();
    let error = extraction_error(zeros, small_machine(), &CancellationToken::new());
    assert_eq!(error, "more than 64 MiB follow the end of the archive");
}

#[test]
fn directory_paths_are_limited_by_the_machine() {
    let archive = TarBuilder::new().dir("a", 0o755).dir("b", 0o755).bytes();
    let limits = MemoryLimits { dir_path_bytes: 60, ..small_machine() };
    let error = extraction_error(&archive[..], limits, &CancellationToken::new());
    assert_eq!(error, "b: the layer has too many directories for this machine's memory");
}

#[test]
fn cancelled_extraction_stops() {
    let cancel = CancellationToken::new();
    cancel.cancel();
    let error = extraction_error(&TarBuilder::new().file("a", "").bytes()[..], small_machine(), &cancel);
    assert_eq!(error, "the extraction was cancelled");
}
