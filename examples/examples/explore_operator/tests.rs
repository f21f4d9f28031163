use kube_cluster::testing::explore::{PerturbationKind, Symptom};

use super::*;

/// Each bug, the perturbation that exposes it, the resulting symptom, and a budget that reaches it.
const BUGS: [(Bug, Option<PerturbationKind>, Symptom, usize); 6] = [
    (Bug::NonAtomicSetup, Some(PerturbationKind::Crash), Symptom::DifferentEndState, 2),
    (Bug::BlindRetry, Some(PerturbationKind::LostResponse), Symptom::LeakedObject, 5),
    (Bug::CachedLookup, Some(PerturbationKind::Lag), Symptom::LeakedObject, 4),
    (Bug::SingleStep, Some(PerturbationKind::Coalesce), Symptom::LeakedObject, 16),
    (Bug::StaleCleanup, Some(PerturbationKind::Rewind), Symptom::BrokenInvariant, 8),
    (Bug::StatusTimestamp, None, Symptom::NeverSettles, 1),
];

#[track_caller]
fn assert_finds(explorer: &Explorer, kind: Option<PerturbationKind>, symptom: Symptom) {
    let result = explorer.run();
    let Err(ExploreError::Failed(report)) = &result else { panic!("{kind:?} found nothing: {result:?}") };
    let mut findings = report.findings().iter();
    assert!(
        findings.any(|finding| finding.perturbation() == kind && finding.symptom() == symptom),
        "{report}"
    );
}

#[test]
fn explore_finds_each_planted_bug() {
    for (bug, kind, symptom, budget) in BUGS {
        let explorer = explorer(Some(bug)).settle_time(Duration::from_secs(10));
        assert_finds(&explorer.perturbations(kind).budget(budget), kind, symptom);
    }
}

#[test]
fn explore_passes_correct_operator() {
    assert_eq!(explorer(None).budget(5).run().unwrap().runs(), 5);
}

#[test]
#[ignore = "takes minutes"]
fn explore_full_sweep_finds_only_planted_bugs() {
    for (bug, kind, symptom, _) in BUGS {
        assert_finds(&explorer(Some(bug)), kind, symptom);
    }
    let report = explorer(None).budget(usize::MAX).run().unwrap();
    assert_eq!(report.runs(), report.planned());
}
