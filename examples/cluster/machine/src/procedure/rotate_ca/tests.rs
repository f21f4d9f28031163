use RotationStep::{Switched, Trusted};

use super::*;
use crate::{MachineConfig, pki};

fn facts(taken: Option<RotationStep>, obstacles: Result<Vec<String>, String>) -> Facts {
    Facts {
        taken,
        interrupted: None,
        is_redundant: false,
        is_running: true,
        has_peers: true,
        obstacles,
        force: false,
    }
}

#[track_caller]
fn check(phase: &Phase, facts: &Facts, expected: &str) {
    let refusal = plan(phase, facts).err().unwrap_or_default();
    assert!(
        refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
        "{phase:?} {facts:?}: {refusal}"
    );
}

#[test]
fn rotation_phase_needs_the_one_before_on_this_machine() {
    for (taken, interrupted, expected) in [
        (None, None, ["no rotation", "no rotation", ""]),
        (Some(Trusted), Some(Trusted), ["was interrupted", "was interrupted", ""]),
        (Some(Trusted), None, ["", "do not sign yet", ""]),
        (Some(Trusted), Some(Switched), ["", "do not sign yet", "sign in part"]),
        (Some(Switched), None, ["", "", "sign already"]),
    ] {
        for (phase, expected) in [Phase::Switch, Phase::Finish, Phase::Abort].iter().zip(expected) {
            for force in [false, true] {
                check(phase, &Facts { interrupted, force, ..facts(taken, Ok(Vec::new())) }, expected);
            }
        }
    }
}

#[test]
fn rotation_phase_needs_evidence_from_the_other_nodes() {
    let (two, down) = (|| Ok(vec!["two".to_owned()]), || Err("refused".to_owned()));
    for (phase, taken, expected) in [
        (Phase::Switch, Trusted, "have not taken the step before: two"),
        (Phase::Finish, Switched, "have not taken the step before: two"),
        (Phase::Abort, Trusted, "have switched to the new keys: two"),
    ] {
        for (obstacles, expected) in [(two(), expected), (down(), "cannot tell")] {
            check(&phase, &facts(Some(taken), obstacles.clone()), expected);
            check(&phase, &Facts { force: true, ..facts(Some(taken), obstacles) }, "");
        }
    }
    check(&Phase::Abort, &Facts { has_peers: false, ..facts(Some(Trusted), down()) }, "");
    check(&Phase::Trust(Rotation::default()), &facts(None, down()), "");
}

/// A stopped first machine, and the files `right` and `wrong` with new keys.
fn machine(dir: &Path) -> RotateCa {
    let machine = MachineConfig::new(dir);
    pki::write_all(&machine).unwrap();
    kube_api::pki::Pki::open(dir.join("pki/etcd"), Timestamp::now()).unwrap();
    for file in ["right", "wrong"] {
        RotateCa::create(&dir.join(file), false).unwrap();
    }
    RotateCa { data_dir: dir.to_owned(), force: true, dry_run: false }
}

#[tokio::test]
async fn rotation_is_aborted_after_trusting_the_wrong_file() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let (rotate, before) = (RotateCa { force: false, ..machine(dir) }, keys::digest(dir));
    let dry_run = RotateCa { data_dir: dir.to_owned(), force: false, dry_run: true };
    dry_run.trust(&dir.join("wrong")).await.unwrap();
    assert_eq!(keys::digest(dir), before);
    rotate.trust(&dir.join("wrong")).await.unwrap();
    dry_run.abort().await.unwrap();
    assert!(rotate.trust(&dir.join("right")).await.unwrap_err().to_string().contains("abort"));
    for _ in 0..2 {
        rotate.abort().await.unwrap();
        assert_eq!(keys::digest(dir), before);
    }
    rotate.trust(&dir.join("right")).await.unwrap();
}

#[tokio::test]
async fn rotation_is_refused_on_a_machine_without_a_ca() {
    let folder = tempfile::tempdir().unwrap();
    let rotate = RotateCa { data_dir: folder.path().to_owned(), ..RotateCa::default() };
    assert!(rotate.abort().await.unwrap_err().to_string().contains("is this a control plane node?"));
}

#[tokio::test]
async fn rotation_interrupted_at_any_file_completes() {
    for file in ["ca", "etcd/ca", "front-proxy/ca", "sa"] {
        let folder = tempfile::tempdir().unwrap();
        let (dir, rotate) = (folder.path(), machine(folder.path()));
        let [right, wrong] =
            ["right", "wrong"].map(|name| Phase::Trust(json_file::read(&dir.join(name)).unwrap().unwrap()));
        let old = std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap();
        for phase in [wrong, Phase::Abort, right.clone(), Phase::Switch, Phase::Finish, right, Phase::Abort] {
            // A directory in the place of the temporary file makes the write fail.
            let obstacle = dir.join(format!("pki/{file}.new"));
            std::fs::create_dir(&obstacle).unwrap();
            rotate.run(phase.clone()).await.unwrap_err();
            std::fs::remove_dir(obstacle).unwrap();
            pki::write_all(&MachineConfig::new(dir)).expect("the machine can start");
            rotate.run(phase).await.unwrap();
        }
        let new = std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap();
        assert!(keys::each_ca(&new).count() == 1 && new != old, "{file}");
        assert_eq!(Rotation::step(&dir.join("pki")).unwrap(), None);
    }
}
