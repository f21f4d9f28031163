use super::*;

fn level(minor: u8) -> Level {
    format!("1.{minor}").parse().unwrap()
}

/// A cluster at 1.35 with this machine, and peers that are up, down or of another build.
fn running(peers: &[&str]) -> Facts {
    let server = |(n, state): (usize, &&str)| Server {
        node: format!("node-{n}"),
        url: String::new(),
        serves: (*state != "down").then(|| level(35)),
        build: Some(if *state == "other" { "b" } else { "a" }.to_owned()),
    };
    Facts::Running {
        stored: level(35),
        obstacle: None,
        servers: ["up"].iter().chain(peers).enumerate().map(server).collect(),
    }
}

fn outcome(facts: &Facts, minor: u8, force: bool) -> String {
    let steps = plan(facts, level(minor), force);
    steps.map_or_else(
        |refusal| refusal,
        |steps| Vec::from_iter(steps.iter().map(ToString::to_string)).join("; "),
    )
}

#[test]
fn raise_is_planned_or_refused_for_every_role_and_peer_state() {
    let blocked =
        Facts::Running { stored: level(35), obstacle: Some("has workloads".into()), servers: Vec::new() };
    let newer = Facts::Running { stored: level(37), obstacle: None, servers: Vec::new() };
    for (facts, force, expected) in [
        (Facts::Worker, true, "run this on a control plane node"),
        (Facts::Stopped, true, "not running"),
        (Facts::OtherStore, true, "--emulated-version"),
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
fn interrupted_raise_continues_with_the_remaining_steps() {
    let mut facts = running(&["up", "up"]);
    let steps = plan(&facts, level(37), false).unwrap();
    for (n, step) in steps.iter().enumerate() {
        let Facts::Running { stored, servers, .. } = &mut facts else { unreachable!() };
        match step {
            // Another one is taken, since the cluster may have changed meanwhile.
            Step::Backup => continue,
            Step::Store(version) => *stored = *version,
            Step::Await { node, version, .. } => {
                servers.iter_mut().find(|server| server.node == *node).unwrap().serves = Some(*version)
            }
        }
        assert_eq!(plan(&facts, level(37), false).unwrap(), steps[n + 1..]);
    }
}

#[tokio::test]
async fn feature_gate_that_the_new_version_locks_is_an_obstacle() {
    let gates = || vec!["--feature-gates=UserNamespacesSupport=false".to_owned()];
    check_features(gates(), level(35)).await.unwrap();
    assert!(
        check_features(gates(), level(37)).await.unwrap_err().to_string().contains("UserNamespacesSupport")
    );
}
