//! `.ci/scenarios/operations` and the part `undo` run all of `backups.md`.

use crate::guide::Guide;

#[test]
fn other_parts_run_every_block() {
    let guide = Guide::open("operating/backups.md");

    for number in [1, 2] {
        guide.skip("A deleted namespace", number, "the part `undo` runs it");
    }
    for heading in ["Back up", "Encrypt", "Restore", "On a new machine"] {
        guide.skip(heading, 1, "the part `backups` runs it");
    }
    guide.skip("S3", 1, "the part `s3` runs it");

    for (heading, number) in [("Lost quorum", 1), ("Grow again", 1), ("Grow again", 2)] {
        guide.skip(heading, number, "the part `operations` runs it");
    }
}
