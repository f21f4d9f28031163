use kube_cluster::testing::explore::Symptom;

use super::*;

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
fn rewind_breaks_only_the_operator_with_stale_cleanup() {
    // The ninth write deletes the PVC of the first Database.
    let rewound = |bug| explorer(bug).replay("rewind@end..9");
    assert_finds(&rewound(Some(Bug::StaleCleanup)), Some(PerturbationKind::Rewind), Symptom::BrokenInvariant);
    rewound(None).run().unwrap();
}

#[test]
fn hot_loop_never_settles() {
    assert_finds(&explorer(Some(Bug::StatusTimestamp)), None, Symptom::NeverSettles);
}

#[test]
#[ignore = "takes minutes"]
fn full_sweep_finds_each_planted_bug() {
    for (bug, kind, symptom) in [
        (Bug::NonAtomicSetup, PerturbationKind::Crash, Symptom::DifferentStepState),
        (Bug::BlindRetry, PerturbationKind::LostResponse, Symptom::LeakedObject),
        (Bug::CachedLookup, PerturbationKind::Lag, Symptom::LeakedObject),
        (Bug::SingleStep, PerturbationKind::Coalesce, Symptom::LeakedObject),
        (Bug::StaleCleanup, PerturbationKind::Rewind, Symptom::BrokenInvariant),
    ] {
        assert_finds(&explorer(Some(bug)).perturbations([kind]), Some(kind), symptom);
    }
}

#[test]
#[ignore = "takes minutes"]
fn full_sweep_passes_correct_operator() {
    let report = explorer(None).budget(usize::MAX).run().unwrap();
    assert_eq!(report.runs(), report.planned());
}
