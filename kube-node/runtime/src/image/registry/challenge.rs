//! Parses a registry's `WWW-Authenticate` header (RFC 9110, section 11).

use std::collections::BTreeMap;

/// A supported HTTP authentication challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AuthChallenge {
    /// The registry requires a bearer token from a token service.
    Bearer {
        /// The URL of the token service.
        realm: String,
        /// The service that the token is issued for.
        service: Option<String>,
        /// The scope that the token must grant.
        scope: Option<String>,
        /// The reason the presented token was rejected.
        error: Option<String>,
    },
    /// The registry requires a username and password.
    Basic,
}

/// A challenge of any scheme. The scheme and the parameter names are lowercase.
struct RawChallenge {
    scheme: String,
    params: BTreeMap<String, String>,
}

impl RawChallenge {
    fn new(scheme: &str) -> Self {
        Self { scheme: scheme.trim().to_lowercase(), params: BTreeMap::new() }
    }

    /// Removes and returns a parameter. An empty one counts as absent.
    fn take(&mut self, name: &str) -> Option<String> {
        self.params.remove(name).filter(|value| !value.is_empty())
    }
}

/// Picks the best challenge from the header values. Bearer is preferred to Basic, so that the password is
/// sent less often.
pub(super) fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Option<AuthChallenge> {
    let mut basic = None;
    for mut challenge in lines.flat_map(parse_line) {
        if challenge.scheme == "basic" {
            basic = Some(AuthChallenge::Basic);
        } else if challenge.scheme == "bearer"
            && let Some(realm) = challenge.params.remove("realm")
        {
            return Some(AuthChallenge::Bearer {
                realm,
                service: challenge.take("service"),
                scope: challenge.take("scope"),
                error: challenge.take("error"),
            });
        }
    }
    basic
}

/// Parses one header value. It may hold several challenges, and commas separate both challenges and parameters.
fn parse_line(line: &str) -> Vec<RawChallenge> {
    let mut challenges = Vec::new();
    for item in split_unquoted_commas(line) {
        // An item is `SCHEME`, `SCHEME NAME=VALUE`, or a further `NAME=VALUE` of the previous challenge.
        let Some((words, value)) = item.split_once('=') else {
            // A word after the scheme is a `token68`, which neither supported scheme uses.
            let words = item.trim();
            let scheme = words.rsplit_once(char::is_whitespace).map_or(words, |(scheme, _)| scheme);
            if !scheme.is_empty() {
                challenges.push(RawChallenge::new(scheme));
            }
            continue;
        };

        let mut name = words.trim();
        if let Some((scheme, first_name)) = name.rsplit_once(char::is_whitespace) {
            challenges.push(RawChallenge::new(scheme));
            name = first_name;
        }
        if let Some(challenge) = challenges.last_mut() {
            challenge.params.insert(name.to_lowercase(), unquote(value.trim()));
        }
    }
    challenges
}

/// Splits a header value at the commas outside quoted strings.
fn split_unquoted_commas(line: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (position, character) in line.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => {
                items.push(&line[start..position]);
                start = position + 1;
            }
            _ => {}
        }
    }
    items.push(&line[start..]);
    items
}

/// Removes the quotes and backslash escapes of a quoted string. Any other value is returned as it is.
fn unquote(value: &str) -> String {
    let Some(inner) = value.strip_circumfix('"', '"') else {
        return value.to_owned();
    };

    let mut text = String::new();
    let mut is_escaped = false;
    for character in inner.chars() {
        if character == '\\' && !is_escaped {
            is_escaped = true;
        } else {
            text.push(character);
            is_escaped = false;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bearer(realm: &str, service: &str, scope: &str) -> AuthChallenge {
        let word = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        AuthChallenge::Bearer {
            realm: realm.to_owned(),
            service: word(service),
            scope: word(scope),
            error: None,
        }
    }

    #[test]
    fn www_authenticate_header_is_parsed() {
        let check = |lines: &[&str], expected: Option<AuthChallenge>| {
            assert_eq!(parse(lines.iter().copied()), expected, "{lines:?}");
        };
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:a/b:pull,push""#;
        let hub_challenge =
            bearer("https://auth.docker.io/token", "registry.docker.io", "repository:a/b:pull,push");
        check(&[hub], Some(hub_challenge.clone()));
        check(&[r#"Basic realm="x""#], Some(AuthChallenge::Basic));
        check(&["Basic"], Some(AuthChallenge::Basic));
        check(&[r#"basic REALM="x""#, hub], Some(hub_challenge));
        check(
            &[r#"Basic realm="a, b", Bearer realm=https://t , scope="s""#],
            Some(bearer("https://t", "", "s")),
        );
        check(&[r#"bearer realm="say \"hi\"",service="""#], Some(bearer("say \"hi\"", "", "")));
        check(&[r#"Negotiate, Basic realm="x""#], Some(AuthChallenge::Basic));
        check(&["Negotiate abc=="], None);
        check(&["Bearer service=\"x\""], None);
        check(&["", ",", "=", "\""], None);
        let refused = r#"Bearer realm="r",error="insufficient_scope""#;
        assert!(
            matches!(parse([refused].into_iter()), Some(AuthChallenge::Bearer { error: Some(e), .. }) if e == "insufficient_scope")
        );
    }
}
