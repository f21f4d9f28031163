//! Runs the commands of the pages in `docs/developing` as they are written.

mod check;
mod crates;
mod explore;
mod local_clusters;
mod testing;

#[track_caller]
fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "expected {part:?} in:\n{output}");
    }
}
