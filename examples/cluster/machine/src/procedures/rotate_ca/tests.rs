use std::os::unix::fs::PermissionsExt;

use RotationStep::{Switched, Trusted};

use super::*;
use crate::components::certificates::write_all;
use crate::config::MachineConfig;
use crate::procedures::report::Reporter;
use crate::procedures::testing::checked_text;
use crate::resolve::specs::CertificatesSpec;

fn facts(taken: Option<RotationStep>, obstacles: Result<Vec<String>, String>) -> RotationPlanInput {
    RotationPlanInput {
        reached_step: taken,
        interrupted: None,
        is_redundant: false,
        is_running: true,
        has_peers: true,
        blocking_nodes: obstacles,
        force: false,
    }
}

#[track_caller]
fn check(phase: &RotationPhase, facts: &RotationPlanInput, expected: &str) {
    let forced = plan(phase, &RotationPlanInput { force: true, ..facts.clone() });
    let refusal = plan(phase, facts).err().map(|refusal| checked_text(refusal, forced)).unwrap_or_default();
    assert!(
        refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
        "{phase:?} {facts:?}: {refusal}"
    );
}

#[test]
fn ca_rotation_phase_requires_previous_phase_on_local_node() {
    for (taken, interrupted, expected) in [
        (None, None, ["no rotation", "no rotation", ""]),
        (Some(Trusted), Some(Trusted), ["was interrupted", "was interrupted", ""]),
        (Some(Trusted), None, ["", "do not sign yet", ""]),
        (Some(Trusted), Some(Switched), ["", "do not sign yet", "sign in part"]),
        (Some(Switched), None, ["", "", "sign already"]),
    ] {
        for (phase, expected) in
            [RotationPhase::Switch, RotationPhase::Finish, RotationPhase::Abort].iter().zip(expected)
        {
            for force in [false, true] {
                check(
                    phase,
                    &RotationPlanInput { interrupted, force, ..facts(taken, Ok(Vec::new())) },
                    expected,
                );
            }
        }
    }
}

#[test]
fn ca_rotation_phase_requires_force_if_other_nodes_are_in_wrong_phase() {
    let two = || Ok(vec!["two".to_owned()]);
    let down = || Err("refused".to_owned());
    for (phase, taken, expected) in [
        (RotationPhase::Switch, Trusted, "have not taken the step before: two"),
        (RotationPhase::Finish, Switched, "have not taken the step before: two"),
        (RotationPhase::Abort, Trusted, "have switched to the new keys: two"),
    ] {
        for (obstacles, expected) in [(two(), expected), (down(), "cannot tell")] {
            check(&phase, &facts(Some(taken), obstacles.clone()), expected);
            check(&phase, &RotationPlanInput { force: true, ..facts(Some(taken), obstacles) }, "");
        }
    }
    check(&RotationPhase::Abort, &RotationPlanInput { has_peers: false, ..facts(Some(Trusted), down()) }, "");
    check(&RotationPhase::Trust(Rotation::default()), &facts(None, down()), "");
}

/// Creates a stopped control plane node, and two files with new CA keys, named `right` and `wrong`.
fn machine(dir: &Path) -> CaRotationProcedure {
    let machine = MachineConfig::new(dir);
    write_all(&CertificatesSpec::detect(&machine)).unwrap();
    kube_api::pki::Pki::open(dir.join("pki/etcd"), Timestamp::now()).unwrap();
    for file in ["right", "wrong"] {
        CaRotationProcedure::write_keys(&dir.join(file)).unwrap();
    }
    CaRotationProcedure { data_dir: dir.to_owned(), force: true, dry_run: false }
}

#[tokio::test]
async fn rotation_abort_undoes_trust_of_wrong_key_file() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    let rotate = CaRotationProcedure { force: false, ..machine(dir) };
    let before = keys::digest(dir);
    let dry_run = CaRotationProcedure { data_dir: dir.to_owned(), force: false, dry_run: true };
    dry_run.execute(CaRotationPhase::Trust(dir.join("wrong"))).await.unwrap();
    assert_eq!(keys::digest(dir), before);
    rotate.execute(CaRotationPhase::Trust(dir.join("wrong"))).await.unwrap();
    dry_run.execute(CaRotationPhase::Abort).await.unwrap();
    assert!(
        rotate
            .execute(CaRotationPhase::Trust(dir.join("right")))
            .await
            .unwrap_err()
            .to_string()
            .contains("abort")
    );
    for _ in 0..2 {
        rotate.execute(CaRotationPhase::Abort).await.unwrap();
        assert_eq!(keys::digest(dir), before);
    }
    rotate.execute(CaRotationPhase::Trust(dir.join("right"))).await.unwrap();
}

#[tokio::test]
async fn rotation_of_service_account_key_keeps_the_ca() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    let rotate = machine(dir);
    let read = |name| std::fs::read_to_string(dir.join("pki").join(name)).unwrap();
    let ca = read("ca.crt");
    let key = read("sa.key");

    CaRotationProcedure::write_service_account_key(&dir.join("new")).unwrap();
    for phase in [CaRotationPhase::Trust(dir.join("new")), CaRotationPhase::Switch, CaRotationPhase::Finish] {
        rotate.execute(phase).await.unwrap();
    }

    assert_eq!(read("ca.crt"), ca);
    assert!(read("sa.key").contains("PRIVATE KEY") && !read("sa.key").contains(key.trim()));
}

#[test]
fn service_account_key_file_is_private_and_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("new");
    CaRotationProcedure::write_service_account_key(&file).unwrap();
    let written = std::fs::read(&file).unwrap();

    assert!(
        CaRotationProcedure::write_service_account_key(&file)
            .is_err_and(|error| error.kind() == crate::ErrorKind::Refused)
    );
    assert_eq!(std::fs::read(&file).unwrap(), written);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn rotation_is_refused_without_ca() {
    let temp_dir = tempfile::tempdir().unwrap();
    let rotate =
        CaRotationProcedure { data_dir: temp_dir.path().to_owned(), ..CaRotationProcedure::default() };
    assert!(
        rotate
            .execute(CaRotationPhase::Abort)
            .await
            .unwrap_err()
            .to_string()
            .contains("is this a control plane node?")
    );
}

#[tokio::test]
async fn rotation_resumes_after_interruption_at_any_file() {
    for file in [".ca.crt", "etcd/.ca.crt", "front-proxy/.ca.crt", ".sa.key"] {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path();
        let rotate = machine(temp_dir.path());
        let [right, wrong] = ["right", "wrong"]
            .map(|name| RotationPhase::Trust(json_file::read(&dir.join(name)).unwrap().unwrap()));
        let old = std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap();
        for phase in
            [wrong, RotationPhase::Abort, right.clone(), RotationPhase::Switch, RotationPhase::Finish]
        {
            // A directory at the temporary file's path makes the write fail.
            let obstacle = dir.join(format!("pki/{file}.tmp"));
            std::fs::create_dir(&obstacle).unwrap();
            rotate.run_phase(phase.clone(), &Reporter::logged()).await.unwrap_err();
            std::fs::remove_dir(obstacle).unwrap();
            write_all(&CertificatesSpec::detect(&MachineConfig::new(dir))).expect("the machine can start");
            rotate.run_phase(phase, &Reporter::logged()).await.unwrap();
        }

        // Trusting the current keys again and aborting that rewrites none of these files.
        for phase in [right, RotationPhase::Abort] {
            rotate.run_phase(phase, &Reporter::logged()).await.unwrap();
        }
        let new = std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap();
        assert!(keys::split_certificates(&new).count() == 1 && new != old, "{file}");
        assert_eq!(Rotation::step(&dir.join("pki")).unwrap(), None);
    }
}
