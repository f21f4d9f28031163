use serde_json::json;

use super::validation::validate_configuration;
use super::*;

/// Builds a configuration with one provider, with `changes` applied at JSON pointers.
fn file(changes: &[(&str, Value)]) -> Value {
    let mut jwt = json!({
        "issuer": {"url": "https://issuer.example.com", "audiences": ["a"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": "x:"}},
    });
    for (pointer, value) in changes {
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        jwt.pointer_mut(parent).unwrap()[field] = value.clone();
    }
    json!({"jwt": [jwt]})
}

fn validate_with(changes: &[(&str, Value)]) -> Result<Vec<ValidatedProvider>, String> {
    let file = serde_json::from_value(file(changes)).map_err(|error| error.to_string())?;
    let errors = |errors: Vec<kube_api_schema::field::FieldError>| {
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    validate_configuration(file, &["https://own".to_owned()]).map_err(errors)
}

/// Maps claims to a user, formatted as `name|uid|groups|extra`.
fn mapped_user(changes: &[(&str, Value)], claims: Value) -> Result<String, String> {
    let providers = validate_with(changes).unwrap();
    let user = providers[0].mapping.user(claims.as_object().unwrap()).map_err(|error| error.to_string())?;
    let extra: Vec<String> =
        user.extra.iter().map(|(key, values)| format!("{key}={}", values.join("+"))).collect();
    Ok([user.name, user.uid, user.groups.join(","), extra.join(",")].join("|"))
}

#[test]
fn oidc_claims_map_to_user() {
    let username = |text: &str| ("/claimMappings/username", json!({"expression": text}));
    let groups = |value: Value| ("/claimMappings/groups", value);
    let all = [
        username("claims.name + '@' + claims.example__dot__com"),
        groups(json!({"expression": "claims.roles.filter(r, r != 'x')"})),
        ("/claimMappings/uid", json!({"claim": "id"})),
        (
            "/claimMappings/extra",
            json!([
                {"key": "a.b/c", "valueExpression": "claims.?tenant.orValue('')"},
                {"key": "a.b/d", "valueExpression": "claims.roles"},
            ]),
        ),
    ];
    for (changes, claims, expected) in [
        (
            &[][..],
            json!({"sub": "ann", "jti": "7"}),
            "x:ann|||authentication.kubernetes.io/credential-id=JTI=7",
        ),
        (
            &all,
            json!({"name": "b", "example.com": "c", "roles": ["x", "", "y"], "id": "9"}),
            "b@c|9|y|a.b/d=x+y",
        ),
        (&[groups(json!({"claim": "g", "prefix": "p:"}))], json!({"sub": "a", "g": "one"}), "x:a||p:one|"),
        (
            &[groups(json!({"claim": "g", "prefix": "p:"}))],
            json!({"sub": "a", "g": ["1", "2"]}),
            "x:a||p:1,p:2|",
        ),
        (&[groups(json!({"claim": "g", "prefix": ""}))], json!({"sub": "a"}), "x:a|||"),
    ] {
        assert_eq!(mapped_user(changes, claims.clone()).as_deref(), Ok(expected), "{claims}");
    }
}

#[test]
fn oidc_rejects_invalid_claims_and_failed_validation_rules() {
    let email = [("/claimMappings/username", json!({"claim": "email", "prefix": ""}))];
    let rules = |value: Value| ("/claimValidationRules", value);
    let masters =
        json!([{"expression": "!user.groups.exists(g, g.startsWith('system:'))", "message": "reserved"}]);
    let groups = ("/claimMappings/groups", json!({"claim": "g", "prefix": ""}));
    for (changes, claims, reason) in [
        (&[][..], json!({}), "parse username claims \"sub\": claim not present"),
        (&[], json!({"sub": 1}), "parse username claims \"sub\": it is no text"),
        (&email, json!({"email": "a@b", "email_verified": false}), "email not verified"),
        (&email, json!({"email": "a@b", "email_verified": "true"}), "email not verified"),
        (
            &[("/claimMappings/username", json!({"expression": "claims.n"}))],
            json!({"n": ""}),
            "empty username via CEL expression is not allowed",
        ),
        (
            &[rules(json!([{"claim": "hd", "requiredValue": "a.b"}]))],
            json!({"sub": "a", "hd": "c.d"}),
            "required claim hd value does not match",
        ),
        (
            &[rules(json!([{"expression": "claims.exp - claims.iat <= 60", "message": "too long"}]))],
            json!({"sub": "a", "exp": 100, "iat": 1}),
            "validation expression 'claims.exp - claims.iat <= 60' failed: too long",
        ),
        (
            &[groups, ("/userValidationRules", masters)],
            json!({"sub": "a", "g": ["system:masters"]}),
            "validation expression '!user.groups.exists(g, g.startsWith('system:'))' failed: reserved",
        ),
    ] {
        assert_eq!(mapped_user(changes, claims.clone()), Err(reason.to_owned()), "{claims}");
    }
}

#[test]
fn oidc_configuration_validation_reports_field_errors() {
    let username = |value: Value| ("/claimMappings/username", value);
    for (change, reason) in [
        (
            ("/issuer/url", json!("http://a")),
            "jwt[0].issuer.url: Invalid value: \"http://a\": URL scheme must be https",
        ),
        (
            ("/issuer/url", json!("https://own")),
            "jwt[0].issuer.url: Invalid value: \"https://own\": URL must not overlap with disallowed issuers: [\"https://own\"]",
        ),
        (
            ("/issuer/audiences", json!(["a", "b"])),
            "jwt[0].issuer.audienceMatchPolicy: Invalid value: \"\": audienceMatchPolicy must be MatchAny for multiple audiences",
        ),
        (
            ("/issuer/certificateAuthority", json!("x")),
            "jwt[0].issuer.certificateAuthority: Invalid value: \"<omitted>\": data does not contain any valid RSA or ECDSA certificates",
        ),
        (
            username(json!({})),
            "jwt[0].claimMappings.username: Required value: claim or expression is required",
        ),
        (
            username(json!({"claim": "sub"})),
            "jwt[0].claimMappings.username.prefix: Required value: prefix is required when claim is set. It can be set to an empty string to disable prefixing",
        ),
        (
            ("/claimMappings/extra", json!([{"key": "k8s.io/a", "valueExpression": "'a'"}])),
            "jwt[0].claimMappings.extra[0].key: Invalid value: \"k8s.io/a\": k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use",
        ),
        (
            ("/userValidationRules", json!([{"expression": "user.username"}])),
            "jwt[0].userValidationRules[0].expression: Invalid value: \"user.username\": must evaluate to bool but got string",
        ),
    ] {
        assert_eq!(validate_with(&[change]).err().as_deref(), Some(reason));
    }
    let unverified = validate_with(&[username(json!({"expression": "claims.email"}))]).unwrap_err();
    assert!(unverified.contains("claims.email_verified must be used"), "{unverified}");
    let verified = json!({"expression": "claims.email_verified ? claims.email : claims.sub"});
    assert!(validate_with(&[username(verified)]).is_ok());
    assert!(validate_with(&[("/issuer/unknown", json!(1))]).unwrap_err().contains("unknown field"));
}

#[test]
fn authentication_config_parses_anonymous_settings() {
    let read = |anonymous: &str| {
        let yaml =
            format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n{anonymous}");
        AuthenticationConfiguration::from_yaml(&yaml, &[], Clock::system())
    };
    let health = "anonymous:\n  enabled: true\n  conditions: [{path: /livez}]";
    for (text, expected) in [
        ("", None),
        ("anonymous: {enabled: false}", Some(Anonymous::Nowhere)),
        ("anonymous: {enabled: true}", Some(Anonymous::Everywhere)),
        (health, Some(Anonymous::Paths(vec!["/livez".to_owned()]))),
    ] {
        assert_eq!(read(text).unwrap().anonymous, expected);
    }
    assert!(read("anonymous: {enabled: false, conditions: [{path: /livez}]}").is_err());
    assert!(AuthenticationConfiguration::from_yaml("kind: Pod", &[], Clock::system()).is_err());
}
