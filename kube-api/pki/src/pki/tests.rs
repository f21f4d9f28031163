use std::os::unix::fs::PermissionsExt;

use super::*;

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

fn reopened(dir: &Path, now: Timestamp) -> Pki {
    Pki::open(dir, now).unwrap()
}

#[test]
fn identities_outlive_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("kubernetes-admin").organization("system:masters");
    let first = reopened(dir.path(), now());
    let (ca, admin) = (first.ca_pem().to_owned(), first.client("admin", &subject).unwrap());
    let second = reopened(dir.path(), now());
    assert_eq!(second.ca_pem(), ca);
    assert_eq!(second.service_account_key(), first.service_account_key());
    assert_eq!(second.client("admin", &subject).unwrap().cert_pem, admin.cert_pem);
}

#[test]
fn identities_are_made_anew_when_they_no_longer_fit() {
    let dir = tempfile::tempdir().unwrap();
    let pki = reopened(dir.path(), now());
    let ips = ["10.0.0.1".parse().unwrap()];
    let first = pki.server("apiserver", "kube-apiserver", &["localhost"], &ips).unwrap();
    let same = pki.server("apiserver", "kube-apiserver", &["localhost"], &ips).unwrap();
    assert_eq!(first.cert_pem, same.cert_pem);
    let more = pki.server("apiserver", "kube-apiserver", &["localhost", "other"], &ips).unwrap();
    assert_ne!(first.cert_pem, more.cert_pem);
    let later = reopened(dir.path(), "2026-12-20T00:00:00Z".parse().unwrap());
    let renewed = later.server("apiserver", "kube-apiserver", &["localhost", "other"], &ips).unwrap();
    assert_ne!(more.cert_pem, renewed.cert_pem);
}

#[test]
fn another_authority_vouches_for_nothing() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let subject = Subject::new("someone");
    let identity = reopened(one.path(), now()).client("a", &subject).unwrap();
    assert!(!reopened(two.path(), now()).authority.vouches_for(&identity, &subject, now()));
}

#[test]
fn keys_are_their_owners_alone() {
    let dir = tempfile::tempdir().unwrap();
    let pki = reopened(dir.path(), now());
    pki.client("a", &Subject::new("a")).unwrap();
    for name in ["ca.key", "sa.key", "a.key"] {
        let mode = std::fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    assert!(!format!("{:?}", pki.authority).contains("PRIVATE KEY"));
}

#[test]
fn a_broken_authority_is_named() {
    let dir = tempfile::tempdir().unwrap();
    reopened(dir.path(), now());
    std::fs::write(dir.path().join("ca.crt"), "nonsense").unwrap();
    let error = Pki::open(dir.path(), now()).unwrap_err();
    assert!(error.to_string().ends_with("ca.crt is not a certificate authority"), "{error}");
}

#[test]
fn security_47_a_lost_authority_key_makes_no_new_authority() {
    let dir = tempfile::tempdir().unwrap();
    let pki = reopened(dir.path(), now());
    let (ca, admin) = (pki.ca_pem().to_owned(), pki.client("admin", &Subject::new("admin")).unwrap());
    std::fs::remove_file(dir.path().join("ca.key")).unwrap();
    let keyless = reopened(dir.path(), now());
    assert_eq!(keyless.ca_pem(), ca);
    assert_eq!(keyless.client("admin", &Subject::new("admin")).unwrap().cert_pem, admin.cert_pem);
    let error = keyless.client("other", &Subject::new("other")).unwrap_err().to_string();
    assert!(error.contains("ca.key is missing") && error.contains("\"other\""), "{error}");
}

#[test]
fn a_lost_authority_certificate_is_made_again_over_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("admin");
    let admin = reopened(dir.path(), now()).client("admin", &subject).unwrap();
    std::fs::remove_file(dir.path().join("ca.crt")).unwrap();
    assert_eq!(reopened(dir.path(), now()).client("admin", &subject).unwrap().cert_pem, admin.cert_pem);
}

mod renewal;

mod kubeconfigs {
    use kube::config::Kubeconfig;

    use super::*;

    fn merged(existing: &str, ca: &str, server: &str) -> String {
        let identity = Identity { cert_pem: format!("cert of {ca}"), key_pem: "key".into() };
        merge_kubeconfig(existing, server, ca, &identity, "admin").unwrap()
    }

    #[test]
    fn another_cluster_and_what_is_unknown_stay() {
        let work = "apiVersion: v1\nkind: Config\npreferences: {colors: true}\ncurrent-context: work\n\
            clusters:\n- name: kubernetes\n  cluster: {server: https://work, certificate-authority: /ca}\n\
            users:\n- name: admin\n  user: {exec: {command: login}}\n\
            contexts:\n- name: work\n  context: {cluster: kubernetes, user: admin, namespace: shop}\n";
        let first = merged(work, "ours", "https://one");
        let again = merged(&first, "ours", "https://two");
        let config = Kubeconfig::from_yaml(&again).unwrap();
        assert_eq!(config.current_context.as_deref(), Some("admin-2@kubernetes-2"));
        assert_eq!((config.clusters.len(), config.auth_infos.len(), config.contexts.len()), (2, 2, 2));
        let servers: Vec<_> =
            config.clusters.iter().map(|c| c.cluster.as_ref().unwrap().server.clone()).collect();
        assert_eq!(servers, [Some("https://work".to_owned()), Some("https://two".to_owned())]);
        assert_eq!(config.contexts[0].context.as_ref().unwrap().namespace.as_deref(), Some("shop"));
        assert!(again.contains("colors: true") && again.contains("command: login"), "{again}");
    }

    #[test]
    fn other_users_of_the_same_cluster_keep_their_credentials() {
        let mine = merged("", "ours", "https://one").replace("admin", "admin-for-reading");
        let config = Kubeconfig::from_yaml(&merged(&mine, "ours", "https://one")).unwrap();
        let names: Vec<_> = config.auth_infos.iter().map(|user| user.name.as_str()).collect();
        assert_eq!(names, ["admin-for-reading", "admin"]);
        assert_eq!((config.clusters.len(), config.contexts.len()), (1, 2));
    }

    #[test]
    fn a_first_one_is_yaml_for_people() {
        for empty in ["", "\n", "{}", "clusters: null\n"] {
            let text = merged(empty, "ours", "https://one");
            assert!(text.contains("\ncurrent-context: admin@kubernetes\n"), "{text}");
        }
        let json = kubeconfig(
            "https://one",
            "ours",
            &Identity { cert_pem: "c".into(), key_pem: "k".into() },
            "admin",
        );
        assert_eq!(Kubeconfig::from_yaml(&merged(&json, "ours", "https://two")).unwrap().clusters.len(), 1);
    }

    #[test]
    fn something_else_is_left_alone() {
        let identity = Identity { cert_pem: String::new(), key_pem: String::new() };
        for wrong in ["just a note", "clusters: 7", "- a", "clusters: [{cluster: {}}]", "a: [}"] {
            assert!(merge_kubeconfig(wrong, "", "", &identity, "a").is_err(), "{wrong}");
        }
    }
}
