use super::*;
use crate::procedures::testing::checked_text;

fn level(minor: u8) -> Level {
    format!("1.{minor}").parse().unwrap()
}

/// Returns the plan input for a 1.35 cluster of this machine and peers that are `up`, `down` or on an `other`
/// build.
fn running(peers: &[&str]) -> VersionUpgradePlanInput {
    let server = |(n, state): (usize, &&str)| ApiServerInfo {
        node: format!("node-{n}"),
        url: String::new(),
        served_version: (*state != "down").then(|| level(35)),
        build: Some(if *state == "other" { "b" } else { "a" }.to_owned()),
    };
    VersionUpgradePlanInput::Running {
        stored: level(35),
        obstacle: None,
        servers: ["up"].iter().chain(peers).enumerate().map(server).collect(),
    }
}

fn outcome(facts: &VersionUpgradePlanInput, minor: u8, force: bool) -> String {
    let steps = plan(facts, level(minor), force);
    steps.map_or_else(
        |refusal| checked_text(refusal, plan(facts, level(minor), true)),
        |steps| Vec::from_iter(steps.iter().map(ToString::to_string)).join("; "),
    )
}

#[test]
fn raise_version_plan_covers_every_role_and_peer_state() {
    let blocked = VersionUpgradePlanInput::Running {
        stored: level(35),
        obstacle: Some("has workloads".into()),
        servers: Vec::new(),
    };
    let newer = VersionUpgradePlanInput::Running { stored: level(37), obstacle: None, servers: Vec::new() };
    for (facts, force, expected) in [
        (VersionUpgradePlanInput::Worker, true, "run this on a control plane node"),
        (VersionUpgradePlanInput::Stopped, true, "not running"),
        (VersionUpgradePlanInput::OtherStore, true, "--emulated-version"),
        (blocked, true, "has workloads"),
        (newer, true, "restore a backup from before"),
        (running(&[]), false, "take a backup; store the version 1.36; wait until node-0 serves 1.36"),
        (running(&["up", "up"]), false, "wait until node-1 serves 1.36; wait until node-2 serves 1.36"),
        (running(&["up", "down"]), false, "start it, or use --force"),
        (running(&["up", "down"]), true, "wait until node-1 serves 1.36"),
        (running(&["other", "up"]), false, "upgrade every machine first, or use --force"),
        (running(&["other"]), true, "wait until node-1 serves 1.36"),
    ] {
        let outcome = outcome(&facts, 36, force);
        assert!(outcome.contains(expected), "{facts:?}: {outcome}");
    }
    assert_eq!(outcome(&running(&["down"]), 35, false), "");
}

#[test]
fn interrupted_raise_of_emulated_version_resumes_with_remaining_steps() {
    let mut facts = running(&["up", "up"]);
    let steps = plan(&facts, level(37), false).unwrap();
    for (n, step) in steps.iter().enumerate() {
        let VersionUpgradePlanInput::Running { stored, servers, .. } = &mut facts else { unreachable!() };
        match step {
            // A rerun takes another backup, because the cluster may have changed in the meantime.
            VersionUpgradeStep::Backup => continue,
            VersionUpgradeStep::Store(version) => *stored = *version,
            VersionUpgradeStep::Await { node, version, .. } => {
                servers.iter_mut().find(|server| server.node == *node).unwrap().served_version =
                    Some(*version)
            }
        }
        assert_eq!(plan(&facts, level(37), false).unwrap(), steps[n + 1..]);
    }
}

#[tokio::test]
async fn raising_emulated_version_is_blocked_by_locked_feature_gate() {
    let gates = || vec!["--feature-gates=UserNamespacesSupport=false".to_owned()];
    check_features(gates(), level(35)).await.unwrap();
    assert!(
        check_features(gates(), level(37)).await.unwrap_err().to_string().contains("UserNamespacesSupport")
    );
}

#[test]
fn raise_version_reads_builds_from_node_health() {
    let health = r#"{"build": "1.0 (abc)", "conditions": []}"#;
    let nodes = serde_json::json!([
        {"metadata": {"name": "one", "annotations": {(MachineHealth::ANNOTATION): health}}},
        {"metadata": {"name": "earlier-release"}},
    ]);
    let nodes: Vec<Node> = serde_json::from_value(nodes).unwrap();
    assert_eq!(reported_builds(&nodes), BTreeMap::from([("one".into(), "1.0 (abc)".into())]));
}
