use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use serde_json::json;

use super::*;

fn secret(kind: &str, config: &Value) -> Secret {
    let data = [(format!(".{kind}"), ByteString(config.to_string().into_bytes()))].into();
    Secret { type_: Some(format!("kubernetes.io/{kind}")), data: Some(data), ..Secret::default() }
}

/// Builds a pull Secret in which each entry's user name is its registry pattern.
fn secret_for_patterns(patterns: &[&str]) -> Secret {
    let entry = |pattern: &&str| ((*pattern).to_owned(), json!({"username": pattern, "password": "x"}));
    secret("dockerconfigjson", &json!({"auths": patterns.iter().map(entry).collect::<Map<_, _>>()}))
}

fn users(secrets: &[Secret], image: &str) -> Vec<String> {
    matching(secrets, image).into_iter().map(|found| found.auth.username).collect()
}

#[test]
fn keyring_matches_images_by_host_port_and_path() {
    for (pattern, image, expected) in [
        // Host names must match exactly.
        ("example.com", "example.com/app", true),
        ("https://example.com", "example.com/app:1", true),
        ("http://example.com/", "example.com/app", true),
        ("example.com", "example.com.evil.net/app", false),
        ("example.co", "example.com/app", false),
        ("example.com", "a.example.com/app", false),
        ("a.example.com", "example.com/app", false),
        // Wildcards match within one host label.
        ("*.example.com", "a.example.com/app", true),
        ("*.example.com", "example.com/app", false),
        ("*.example.com", "a.b.example.com/app", false),
        ("*.*.example.com", "a.b.example.com/app", true),
        ("a.*.com", "a.example.com/app", true),
        ("*-good.example.com", "a-good.example.com/app", true),
        ("*example.com", "a.example.com/app", false),
        ("r[1-3].example.com", "r2.example.com/app", true),
        ("r?.example.com", "r22.example.com/app", false),
        ("*", "localhost/app", true),
        // Ports must be equal.
        ("example.com:5000", "example.com:5000/app", true),
        ("*.example.com:5000", "a.example.com:5000/app", true),
        ("example.com", "example.com:5000/app", false),
        ("example.com:5000", "example.com/app", false),
        ("example.com:5000", "example.com:50001/app", false),
        ("[::1]:5000", "[::1]:5000/app", true),
        ("[::1]:5000", "[::2]:5000/app", false),
        // Path prefixes match by whole segments.
        ("example.com/team", "example.com/team/app", true),
        ("example.com/team/", "example.com/team/app", true),
        ("example.com/team", "example.com/team", true),
        ("example.com/team/app", "example.com/team/app:1", true),
        ("example.com/team", "example.com/team-b/app", false),
        ("example.com/team", "example.com/app", false),
        ("https://example.com/v2/", "example.com/app", true),
        ("https://example.com/v1/team", "example.com/team/app", true),
        // Docker Hub has several host names.
        ("https://index.docker.io/v1/", "nginx", true),
        ("https://index.docker.io/v1/", "docker.io/library/nginx", true),
        ("index.docker.io", "index.docker.io/team/app", true),
        ("docker.io", "nginx", true),
        ("docker.io", "team/app", true),
        ("docker.io/team", "team/app", true),
        ("docker.io/team", "nginx", false),
        ("https://index.docker.io/v1/", "example.com/app", false),
        ("https://index.docker.io/v1/", "mydocker.io/app", false),
        ("", "nginx", false),
        ("[", "example.com/app", false),
    ] {
        assert_eq!(
            !users(&[secret_for_patterns(&[pattern])], image).is_empty(),
            expected,
            "{pattern:?} for {image:?}"
        );
    }
}

#[test]
fn keyring_returns_all_matches_most_specific_first() {
    let patterns =
        ["*.example.com", "a.example.com", "a.example.com/team", "a.example.com/team/app", "b.example.com"];
    let expected = ["a.example.com/team/app", "a.example.com/team", "a.example.com", "*.example.com"];
    assert_eq!(users(&[secret_for_patterns(&patterns)], "a.example.com/team/app"), expected);
    let named =
        |user: &str| secret("dockercfg", &json!({"example.com": {"username": user, "password": "x"}}));
    assert_eq!(
        users(&[named("old"), named("new")], "example.com/app"),
        ["old", "new"],
        "as the pod names them"
    );
    // The legacy Docker Hub name is used only if nothing else matches.
    let hub = secret_for_patterns(&["https://index.docker.io/v1/", "docker.io/team"]);
    assert_eq!(users(std::slice::from_ref(&hub), "team/app"), ["docker.io/team"]);
    assert_eq!(users(&[hub], "nginx"), ["https://index.docker.io/v1/"]);
}

#[test]
fn keyring_parses_all_docker_config_auth_forms() {
    let check = |entry: Value, expected: Option<(&str, &str, &str)>| {
        let found = matching(&[secret("dockercfg", &json!({"example.com": entry}))], "example.com/app");
        let fields = |auth: RegistryAuth| (auth.username, auth.password, auth.identity_token);
        let expected =
            expected.map(|(user, password, token)| (user.to_owned(), password.to_owned(), token.to_owned()));
        assert_eq!(found.into_iter().map(|found| fields(found.auth)).next(), expected, "{entry}");
    };
    let encoded = STANDARD.encode("me:a:b");
    check(json!({"auth": encoded}), Some(("me", "a:b", "")));
    check(json!({"auth": encoded.trim_end_matches('=')}), Some(("me", "a:b", "")));
    check(json!({"auth": encoded, "username": "you", "password": "c"}), Some(("me", "a:b", "")));
    check(json!({"username": "me", "password": "a", "email": "me@example.com"}), Some(("me", "a", "")));
    check(json!({"auth": STANDARD.encode("<token>:"), "identitytoken": "t"}), Some(("<token>", "", "t")));
    check(json!({"identitytoken": "t"}), Some(("", "", "t")));
    check(json!({"auth": "%", "email": "x"}), None);
    check(json!("x"), None);
}

#[test]
fn keyring_ignores_malformed_and_wrongly_typed_secrets() {
    let config = json!({"example.com": {"username": "me", "password": "x"}});
    let json = secret("dockerconfigjson", &json!({"auths": config}));
    assert_eq!(users(std::slice::from_ref(&json), "example.com/a"), ["me"]);
    let opaque = Secret { type_: Some("Opaque".to_owned()), ..json };
    let broken = Secret { data: None, ..secret("dockercfg", &config) };
    assert!(users(&[opaque, broken, secret("dockercfg", &json!([]))], "example.com/a").is_empty());
}
