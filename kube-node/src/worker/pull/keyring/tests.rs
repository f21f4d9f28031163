use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use serde_json::json;

use super::*;

fn secret(kind: &str, config: &Value) -> Secret {
    let data = [(format!(".{kind}"), ByteString(config.to_string().into_bytes()))].into();
    Secret { type_: Some(format!("kubernetes.io/{kind}")), data: Some(data), ..Secret::default() }
}

/// A secret whose entry for each place has the place as its user.
fn for_places(places: &[&str]) -> Secret {
    let entry = |place: &&str| ((*place).to_owned(), json!({"username": place, "password": "x"}));
    secret("dockerconfigjson", &json!({"auths": places.iter().map(entry).collect::<Map<_, _>>()}))
}

fn users(secrets: &[Secret], image: &str) -> Vec<String> {
    matching(secrets, image).into_iter().map(|found| found.auth.username).collect()
}

#[test]
fn passwords_go_where_they_are_meant_for() {
    for (place, image, expected) in [
        // Hosts.
        ("example.com", "example.com/app", true),
        ("https://example.com", "example.com/app:1", true),
        ("http://example.com/", "example.com/app", true),
        ("example.com", "example.com.evil.net/app", false),
        ("example.co", "example.com/app", false),
        ("example.com", "a.example.com/app", false),
        ("a.example.com", "example.com/app", false),
        // Labels with wildcards.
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
        // Ports.
        ("example.com:5000", "example.com:5000/app", true),
        ("*.example.com:5000", "a.example.com:5000/app", true),
        ("example.com", "example.com:5000/app", false),
        ("example.com:5000", "example.com/app", false),
        ("example.com:5000", "example.com:50001/app", false),
        ("[::1]:5000", "[::1]:5000/app", true),
        ("[::1]:5000", "[::2]:5000/app", false),
        // Paths.
        ("example.com/team", "example.com/team/app", true),
        ("example.com/team/", "example.com/team/app", true),
        ("example.com/team", "example.com/team", true),
        ("example.com/team/app", "example.com/team/app:1", true),
        ("example.com/team", "example.com/team-b/app", false),
        ("example.com/team", "example.com/app", false),
        ("https://example.com/v2/", "example.com/app", true),
        ("https://example.com/v1/team", "example.com/team/app", true),
        // Docker Hub's names.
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
        assert_eq!(!users(&[for_places(&[place])], image).is_empty(), expected, "{place:?} for {image:?}");
    }
}

#[test]
fn the_most_specific_comes_first_and_all_that_match_are_tried() {
    let places =
        ["*.example.com", "a.example.com", "a.example.com/team", "a.example.com/team/app", "b.example.com"];
    let expected = ["a.example.com/team/app", "a.example.com/team", "a.example.com", "*.example.com"];
    assert_eq!(users(&[for_places(&places)], "a.example.com/team/app"), expected);
    let named =
        |user: &str| secret("dockercfg", &json!({"example.com": {"username": user, "password": "x"}}));
    assert_eq!(
        users(&[named("old"), named("new")], "example.com/app"),
        ["old", "new"],
        "as the pod names them"
    );
    // The old name counts where nothing else does.
    let hub = for_places(&["https://index.docker.io/v1/", "docker.io/team"]);
    assert_eq!(users(std::slice::from_ref(&hub), "team/app"), ["docker.io/team"]);
    assert_eq!(users(&[hub], "nginx"), ["https://index.docker.io/v1/"]);
}

#[test]
fn credentials_are_read_in_all_their_forms() {
    let check = |entry: Value, expected: Option<(&str, &str, &str)>| {
        let found = matching(&[secret("dockercfg", &json!({"example.com": entry}))], "example.com/app");
        let words = |auth: RegistryAuth| (auth.username, auth.password, auth.identity_token);
        let expected =
            expected.map(|(user, word, token)| (user.to_owned(), word.to_owned(), token.to_owned()));
        assert_eq!(found.into_iter().map(|found| words(found.auth)).next(), expected, "{entry}");
    };
    let packed = STANDARD.encode("me:a:b");
    check(json!({"auth": packed}), Some(("me", "a:b", "")));
    check(json!({"auth": packed.trim_end_matches('=')}), Some(("me", "a:b", "")));
    check(json!({"auth": packed, "username": "you", "password": "c"}), Some(("me", "a:b", "")));
    check(json!({"username": "me", "password": "a", "email": "me@example.com"}), Some(("me", "a", "")));
    check(json!({"auth": STANDARD.encode("<token>:"), "identitytoken": "t"}), Some(("<token>", "", "t")));
    check(json!({"identitytoken": "t"}), Some(("", "", "t")));
    check(json!({"auth": "%", "email": "x"}), None);
    check(json!("x"), None);
}

#[test]
fn a_secrets_type_says_what_it_is() {
    let config = json!({"example.com": {"username": "me", "password": "x"}});
    let json = secret("dockerconfigjson", &json!({"auths": config}));
    assert_eq!(users(std::slice::from_ref(&json), "example.com/a"), ["me"]);
    let opaque = Secret { type_: Some("Opaque".to_owned()), ..json };
    let broken = Secret { data: None, ..secret("dockercfg", &config) };
    assert!(users(&[opaque, broken, secret("dockercfg", &json!([]))], "example.com/a").is_empty());
}
