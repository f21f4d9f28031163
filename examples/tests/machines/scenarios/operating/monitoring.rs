//! `.ci/scenarios/operations` runs all of `monitoring.md`.

use crate::guide::Guide;

#[test]
fn other_parts_run_every_block() {
    Guide::open("operating/monitoring.md").skip("Status", 1, "the part `backups` runs it");
}
