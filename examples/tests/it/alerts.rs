//! Tests the manual's alert rules.

use std::process::Command;

#[test]
fn alert_rules_pass_their_promtool_tests() {
    if test_support::require_programs(&["promtool"]) {
        let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/alerts.test.yaml");
        let output = Command::new("promtool").args(["test", "rules", tests]).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}
