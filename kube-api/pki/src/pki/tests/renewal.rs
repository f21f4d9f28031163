use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::SignedDuration;

use super::*;

fn days(days: i64) -> Timestamp {
    now() + SignedDuration::from_hours(24 * days)
}

fn admin(dir: &Path, day: i64) -> Identity {
    open_pki(dir, days(day)).client("admin", &Subject::new("admin")).unwrap()
}

fn is_valid(pem: &str, day: i64) -> bool {
    Certificate::parse(pem).is_some_and(|it| it.not_before <= days(day) && days(day + 89) < it.not_after)
}

#[test]
fn renewal_keeps_certificates_valid_and_preserves_ca_key() {
    let dir = tempfile::tempdir().unwrap();
    let first = open_pki(dir.path(), now()).ca_pem().to_owned();
    let mut kubeconfig = merge_kubeconfig("", "https://one", &first, &admin(dir.path(), 0), "admin").unwrap();
    kubeconfig = kubeconfig.replace("current-context: admin@kubernetes", "current-context: work");
    for day in [276, 11 * 365, 0, 30 * 365] {
        let leaf = admin(dir.path(), day);
        let pki = open_pki(dir.path(), days(day));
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
fn kubeconfigs_embed_sec1_key_and_renewal_converts_pkcs8() {
    let dir = tempfile::tempdir().unwrap();
    let leaf = admin(dir.path(), 0);
    let pki = open_pki(dir.path(), now());
    let embedded_key = |text: &str| {
        let config: serde_json::Value = kube_api_values::yaml::from_str(text).unwrap();
        config["users"][0]["user"]["client-key-data"].as_str().unwrap().to_owned()
    };
    let json = kubeconfig("https://one", pki.ca_pem(), &leaf, "admin");
    let sec1 = embedded_key(&json);
    assert!(STANDARD.decode(&sec1).unwrap().starts_with(b"-----BEGIN EC PRIVATE KEY-----\n"));
    assert_eq!(
        embedded_key(&merge_kubeconfig("", "https://one", pki.ca_pem(), &leaf, "admin").unwrap()),
        sec1
    );
    let renew = |text: &str| renew_kubeconfig(text, "https://one", pki.ca_pem(), &leaf, "admin").unwrap();
    let converted = renew(&json.replace(&sec1, &STANDARD.encode(&leaf.key_pem))).unwrap();
    assert_eq!((embedded_key(&converted), renew(&converted)), (sec1, None));
}

#[test]
fn externally_provided_certificate_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::new(["api.example.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2026, 6, 1);
    let external = params.self_signed(&key).unwrap().pem().replace('\n', "\r\n");
    std::fs::write(dir.path().join("admin.crt"), format!("\u{feff}{external}")).unwrap();
    let pki = open_pki(dir.path(), now());
    assert!(pki.client("admin", &Subject::new("admin")).is_err(), "its key has not been copied yet");
    std::fs::write(dir.path().join("admin.key"), key.serialize_pem()).unwrap();
    assert!(!pki.reissue("admin").unwrap());
    assert_eq!([0, 400].map(|day| admin(dir.path(), day).cert_pem), [external.clone(), external]);
}

#[test]
fn reissued_certificate_keeps_subject() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("a").organization("b").serving(&["c"], &[[10, 0, 0, 1].into()]).also_client();
    let pki = open_pki(dir.path(), now());
    let before = pki.client("a", &subject).unwrap();
    assert!(pki.reissue("a").unwrap() && !pki.reissue("ca").unwrap() && !pki.reissue("none").unwrap());
    let after = std::fs::read_to_string(dir.path().join("a.crt")).unwrap();
    assert_ne!(before.cert_pem, after);
    assert_eq!(Subject::from_cert_pem(&after), Some(subject));
}

#[test]
fn rotation_trusts_old_and_new_keys_until_finished() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    let old = open_pki(dir, now());
    let new = || Rotation::default().with_service_account_key().unwrap().with_ca("", now()).unwrap();
    // Returns the number of trusted CAs and keys, whether the old ones still sign, and the rotation step.
    let state = || {
        let pki = open_pki(dir, now());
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
fn key_rotation_can_be_aborted_only_before_new_key_signs() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    open_pki(dir, now());
    let files = || ["ca.crt", "ca.key", "sa.key"].map(|file| std::fs::read(dir.join(file)).unwrap());
    let before = files();
    let right = new_keys();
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
fn interrupted_rotation_is_detected_and_signs_with_matching_key() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    let rotation = new_keys();
    open_pki(dir, now());
    let steps: [(&dyn Fn() -> Result<(), PkiError>, _); 2] = [
        (&|| rotation.trust(dir), RotationStep::Trusted),
        (&|| Rotation::switch(dir), RotationStep::Switched),
    ];
    for (take, step) in steps {
        // A directory at the temporary file's path makes the write of `sa.key` fail.
        std::fs::create_dir(dir.join(".sa.key.tmp")).unwrap();
        let key = std::fs::read(dir.join("ca.key")).unwrap();
        take().unwrap_err();
        std::fs::write(dir.join("ca.key"), key).unwrap();
        assert_eq!(Rotation::interrupted(dir).unwrap(), Some(step));
        assert!(is_signed_by(&admin(dir, 0).cert_pem, open_pki(dir, now()).ca_pem()));
        std::fs::remove_dir(dir.join(".sa.key.tmp")).unwrap();
        take().unwrap();
        assert_eq!(Rotation::interrupted(dir).unwrap(), None);
    }
}

#[test]
fn failed_renewal_keeps_old_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let old = admin(dir.path(), 0);
    // A directory in the place of the key's temporary file makes that write fail.
    std::fs::create_dir(dir.path().join("..admin.key.new.tmp")).unwrap();

    open_pki(dir.path(), now()).reissue("admin").unwrap_err();
    assert_eq!(admin(dir.path(), 0).cert_pem, old.cert_pem);
}
