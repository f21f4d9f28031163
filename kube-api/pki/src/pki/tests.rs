use std::os::unix::fs::PermissionsExt;

use super::*;

fn now() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

fn open_pki(dir: &Path, now: Timestamp) -> Pki {
    Pki::open(dir, now).unwrap()
}

#[test]
fn ca_and_certificates_persist_across_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("kubernetes-admin").organization("system:masters");
    let first = open_pki(dir.path(), now());
    let ca = first.ca_pem().to_owned();
    let admin = first.client("admin", &subject).unwrap();
    let second = open_pki(dir.path(), now());
    assert_eq!(second.ca_pem(), ca);
    assert_eq!(second.service_account_key(), first.service_account_key());
    assert_eq!(second.client("admin", &subject).unwrap().cert_pem, admin.cert_pem);
}

#[test]
fn certificate_is_reissued_on_san_change_or_near_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let pki = open_pki(dir.path(), now());
    let ips = ["10.0.0.1".parse().unwrap()];
    let first = pki.server("apiserver", "kube-apiserver", &["localhost"], &ips).unwrap();
    let same = pki.server("apiserver", "kube-apiserver", &["localhost"], &ips).unwrap();
    assert_eq!(first.cert_pem, same.cert_pem);
    let more = pki.server("apiserver", "kube-apiserver", &["localhost", "other"], &ips).unwrap();
    assert_ne!(first.cert_pem, more.cert_pem);
    let later = open_pki(dir.path(), "2026-12-20T00:00:00Z".parse().unwrap());
    let renewed = later.server("apiserver", "kube-apiserver", &["localhost", "other"], &ips).unwrap();
    assert_ne!(more.cert_pem, renewed.cert_pem);
}

#[test]
fn ca_rejects_certificate_from_other_ca() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let subject = Subject::new("someone");
    let identity = open_pki(one.path(), now()).client("a", &subject).unwrap();
    assert!(!open_pki(two.path(), now()).authority.is_valid_for(&identity, &subject, now()));
}

#[test]
fn private_keys_have_mode_0600_and_stay_out_of_debug() {
    let dir = tempfile::tempdir().unwrap();
    let pki = open_pki(dir.path(), now());
    pki.client("a", &Subject::new("a")).unwrap();
    for name in ["ca.key", "sa.key", "a.key"] {
        let mode = std::fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    assert!(!format!("{:?}", pki.authority).contains("PRIVATE KEY"));
}

#[test]
fn malformed_ca_error_includes_file_name() {
    let dir = tempfile::tempdir().unwrap();
    open_pki(dir.path(), now());
    std::fs::write(dir.path().join("ca.crt"), "nonsense").unwrap();
    let error = Pki::open(dir.path(), now()).unwrap_err();
    assert!(error.to_string().ends_with("ca.crt is not a certificate authority"), "{error}");
}

#[test]
fn security_missing_ca_key_does_not_create_new_ca() {
    let dir = tempfile::tempdir().unwrap();
    let pki = open_pki(dir.path(), now());
    let ca = pki.ca_pem().to_owned();
    let admin = pki.client("admin", &Subject::new("admin")).unwrap();
    std::fs::remove_file(dir.path().join("ca.key")).unwrap();
    let keyless = open_pki(dir.path(), now());
    assert_eq!(keyless.ca_pem(), ca);
    assert_eq!(keyless.client("admin", &Subject::new("admin")).unwrap().cert_pem, admin.cert_pem);
    let error = keyless.client("other", &Subject::new("other")).unwrap_err().to_string();
    assert!(error.contains("ca.key is missing") && error.contains("\"other\""), "{error}");
}

#[test]
fn missing_ca_certificate_is_recreated_from_key() {
    let dir = tempfile::tempdir().unwrap();
    let subject = Subject::new("admin");
    let admin = open_pki(dir.path(), now()).client("admin", &subject).unwrap();
    std::fs::remove_file(dir.path().join("ca.crt")).unwrap();
    assert_eq!(open_pki(dir.path(), now()).client("admin", &subject).unwrap().cert_pem, admin.cert_pem);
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
    fn kubeconfig_merge_preserves_other_clusters_and_unknown_fields() {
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
    fn kubeconfig_merge_preserves_other_users_of_same_cluster() {
        let mine = merged("", "ours", "https://one").replace("admin", "admin-for-reading");
        let config = Kubeconfig::from_yaml(&merged(&mine, "ours", "https://one")).unwrap();
        let names: Vec<_> = config.auth_infos.iter().map(|user| user.name.as_str()).collect();
        assert_eq!(names, ["admin-for-reading", "admin"]);
        assert_eq!((config.clusters.len(), config.contexts.len()), (1, 2));
    }

    #[test]
    fn kubeconfig_merge_into_empty_or_json_input_writes_yaml() {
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
    fn kubeconfig_merge_rejects_invalid_input() {
        let identity = Identity { cert_pem: String::new(), key_pem: String::new() };
        for invalid in ["just a note", "clusters: 7", "- a", "clusters: [{cluster: {}}]", "a: [}"] {
            assert!(merge_kubeconfig(invalid, "", "", &identity, "a").is_err(), "{invalid}");
        }
    }
}
