use jiff::SignedDuration;

use super::*;

fn days(days: i64) -> Timestamp {
    now() + SignedDuration::from_hours(24 * days)
}

fn admin(dir: &Path, day: i64) -> Identity {
    reopened(dir, days(day)).client("admin", &Subject::new("admin")).unwrap()
}

fn is_valid(pem: &str, day: i64) -> bool {
    Certificate::parse(pem).is_some_and(|it| it.not_before <= days(day) && days(day + 89) < it.not_after)
}

#[test]
fn certificates_follow_the_clock_and_the_ca_keeps_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let first = reopened(dir.path(), now()).ca_pem().to_owned();
    let mut kubeconfig = merge_kubeconfig("", "https://one", &first, &admin(dir.path(), 0), "admin").unwrap();
    kubeconfig = kubeconfig.replace("current-context: admin@kubernetes", "current-context: work");
    for day in [276, 11 * 365, 0, 30 * 365] {
        let (leaf, pki) = (admin(dir.path(), day), reopened(dir.path(), days(day)));
        assert!(is_valid(&leaf.cert_pem, day) && is_valid(pki.ca_pem(), day), "day {day}");
        assert!(is_signed_by(&leaf.cert_pem, &first), "day {day}");
        let renewed =
            |text: &str| renew_kubeconfig(text, "https://one", pki.ca_pem(), &leaf, "admin").unwrap();
        kubeconfig = renewed(&kubeconfig).unwrap();
        assert_eq!(renewed(&kubeconfig), None);
        assert!(kubeconfig.contains("current-context: work") && !kubeconfig.contains("kubernetes-2"));
    }
}

#[test]
fn an_operators_certificate_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::new(["api.example.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2026, 6, 1);
    let own = params.self_signed(&key).unwrap().pem().replace('\n', "\r\n");
    std::fs::write(dir.path().join("admin.crt"), format!("\u{feff}{own}")).unwrap();
    let pki = reopened(dir.path(), now());
    assert!(pki.client("admin", &Subject::new("admin")).is_err(), "its key has not been copied yet");
    std::fs::write(dir.path().join("admin.key"), key.serialize_pem()).unwrap();
    assert!(!pki.reissue("admin").unwrap());
    assert_eq!([0, 400].map(|day| admin(dir.path(), day).cert_pem), [own.clone(), own]);
}

#[test]
fn a_reissued_certificate_has_the_same_subject() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("a").organization("b").serving(&["c"], &[[10, 0, 0, 1].into()]).also_client();
    let pki = reopened(dir.path(), now());
    let before = pki.client("a", &subject).unwrap();
    assert!(pki.reissue("a").unwrap() && !pki.reissue("ca").unwrap() && !pki.reissue("none").unwrap());
    let after = std::fs::read_to_string(dir.path().join("a.crt")).unwrap();
    assert_ne!(before.cert_pem, after);
    assert_eq!(Subject::of(&after), Some(subject));
}

#[test]
fn keys_are_rotated_with_an_overlap() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let old = reopened(dir, now());
    let new = || Rotation::default().with_service_account_key().unwrap().with_ca("", now()).unwrap();
    // How many CAs and keys are trusted, and whether the old ones sign.
    let state = || {
        let pki = reopened(dir, now());
        let count = |pem: &str| pem.matches("-----BEGIN").count();
        assert!(is_signed_by(&admin(dir, 0).cert_pem, pki.ca_pem()));
        let signs = [
            is_signed_by(&admin(dir, 0).cert_pem, old.ca_pem()),
            pki.service_account_key().starts_with(old.service_account_key()),
        ];
        ([count(pki.ca_pem()), count(pki.service_account_key())], signs, Rotation::step(dir).unwrap())
    };
    assert!(Rotation::switch(dir).is_err() && Rotation::finish(dir).is_err());
    let rotation = new();
    for _ in 0..2 {
        rotation.trust(dir).unwrap();
        assert!(new().trust(dir).is_err() && Rotation::finish(dir).is_err());
        assert_eq!(state(), ([2; 2], [true; 2], Some(RotationStep::Trusted)));
    }
    for _ in 0..2 {
        Rotation::switch(dir).unwrap();
        assert_eq!(state(), ([2; 2], [false; 2], Some(RotationStep::Switched)));
    }
    Rotation::finish(dir).unwrap();
    assert_eq!(state(), ([1; 2], [false; 2], None));
}

fn new_keys() -> Rotation {
    Rotation::default().with_service_account_key().unwrap().with_ca("", now()).unwrap()
}

#[test]
fn rotation_can_be_aborted_until_it_switches() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    reopened(dir, now());
    let files = || ["ca.crt", "ca.key", "sa.key"].map(|file| std::fs::read(dir.join(file)).unwrap());
    let (before, right) = (files(), new_keys());
    new_keys().trust(dir).unwrap();
    Rotation::abort(dir).unwrap();
    assert_eq!((files(), Rotation::step(dir).unwrap()), (before, None));
    right.trust(dir).unwrap();
    Rotation::switch(dir).unwrap();
    assert!(Rotation::abort(dir).is_err());
    Rotation::finish(dir).unwrap();
    let after = files();
    right.trust(dir).unwrap();
    Rotation::abort(dir).unwrap();
    assert_eq!(files(), after, "the only keys are never deleted");
}

#[test]
fn interrupted_rotation_step_is_found_and_signs_with_a_matching_key() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, rotation) = (folder.path(), new_keys());
    reopened(dir, now());
    let steps: [(&dyn Fn() -> Result<(), PkiError>, _); 2] = [
        (&|| rotation.trust(dir), RotationStep::Trusted),
        (&|| Rotation::switch(dir), RotationStep::Switched),
    ];
    for (take, step) in steps {
        // A directory in the place of the temporary file makes the write of `sa.key` fail.
        std::fs::create_dir(dir.join("sa.new")).unwrap();
        let key = std::fs::read(dir.join("ca.key")).unwrap();
        take().unwrap_err();
        std::fs::write(dir.join("ca.key"), key).unwrap();
        assert_eq!(Rotation::interrupted(dir).unwrap(), Some(step));
        assert!(is_signed_by(&admin(dir, 0).cert_pem, reopened(dir, now()).ca_pem()));
        std::fs::remove_dir(dir.join("sa.new")).unwrap();
        take().unwrap();
        assert_eq!(Rotation::interrupted(dir).unwrap(), None);
    }
}
