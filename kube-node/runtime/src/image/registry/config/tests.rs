use kube_node_seam::image_name::normalize;

use super::*;
use crate::image::registry::endpoint::Resource;

const FILE: &str = r#"
mirrors:
  docker.io:
    endpoint: ["https://one.test:5000", "two.test/v2/hub/", "localhost:5000"]
    rewrite:
      "^rancher/(.*)": "mirrored/$1"
  plain.test:5000:
    endpoint:
      - http://plain.test:5000
  none.test:
  "*":
    endpoint: [http://all.test]
configs:
  one.test:5000:
    auth: {username: me, password: 0123}
    tls: {ca_file: ca.pem, insecure_skip_verify: true}
  docker.io:
    auth: {auth: aHViOnA6dw==}
  "*":
    tls: {ca_file: /all.pem}
"#;

fn endpoints(registries: &RegistriesConfig, image: &str) -> Vec<RegistryEndpoint> {
    registries.endpoints(&ImageReference::parse(&normalize(image)).unwrap())
}

#[test]
fn mirrors_are_listed_before_origin_registry() {
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    for registries in [FILE, &windows].map(|text| RegistriesConfig::parse(text).unwrap()) {
        let check = |image, expected: &[&str]| {
            let urls = endpoints(&registries, image)
                .into_iter()
                .map(|at| at.url(at.is_secure.unwrap_or_default(), Resource::Blob("x")));
            assert_eq!(Vec::from_iter(urls), expected);
        };
        check(
            "rancher/a",
            &[
                "https://one.test:5000/v2/mirrored/a/blobs/x?ns=docker.io",
                "https://two.test/v2/hub/mirrored/a/blobs/x?ns=docker.io",
                "http://localhost:5000/v2/mirrored/a/blobs/x?ns=docker.io",
                "https://registry-1.docker.io/v2/rancher/a/blobs/x",
            ],
        );
        check("plain.test:5000/a", &["http://plain.test:5000/v2/a/blobs/x"]);
        check("none.test/a", &["https://none.test/v2/a/blobs/x"]);
        check("ghcr.io/a", &["http://all.test/v2/a/blobs/x?ns=ghcr.io", "https://ghcr.io/v2/a/blobs/x"]);
    }
}

#[test]
fn endpoint_uses_auth_and_tls_of_its_own_host() {
    let registries = RegistriesConfig::parse(FILE).unwrap();
    let found = endpoints(&registries, "nginx").into_iter().map(|endpoint| {
        let RegistryHostConfig { auth, tls } = registries.host(&endpoint);
        let auth = auth.unwrap_or_default();
        let tls = tls.unwrap_or_default();
        format!("{} {} {}", auth.username, auth.password, tls.ca_file.unwrap_or_default().display())
    });
    assert_eq!(Vec::from_iter(found), ["me 0123 ca.pem", "  /all.pem", "  /all.pem", "hub p:w "]);
}

#[test]
fn registries_yaml_errors_name_cause_without_leaking_secrets() {
    for empty in ["", "# nothing\n", "mirrors:\nconfigs:\n"] {
        RegistriesConfig::parse(empty).unwrap();
    }
    for (text, expected) in [
        ("mirrors: {a: {endpoints: []}}", "unknown field `endpoints`"),
        ("mirrors: {a: {endpoint: ['ftp://b']}}", "mirrors.\"a\": endpoint"),
        ("mirrors: {a: {endpoint: ['https://me:secret@b']}}", "configs"),
        ("mirrors: {a: {rewrite: {'(': x}}}", "rewrite"),
        ("mirrors: {'*.test': {}}", "neither HOST[:PORT]"),
        ("configs: {a: {auth: {auth: secret}}}", "base64"),
        ("configs: {a: {auth: {password: secret}}}", "without a username"),
        ("configs: {a: {auth: {password:secret}}}", "unknown field `password"),
        ("configs:\n  a:\n    auth:\n      password: secret\n     username: me\n", "line 5"),
    ] {
        let error = RegistriesConfig::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
    }
}

#[test]
fn auths_are_refused_with_their_replacement_unless_empty() {
    RegistriesConfig::parse("auths: {}").unwrap();

    let error = RegistriesConfig::parse("auths: {a.test: {username: me, password: hunter2}}").unwrap_err();
    let error = error.to_string();
    assert!(error.contains("configs: {HOST: {auth:") && !error.contains("hunter2"), "{error}");
}
