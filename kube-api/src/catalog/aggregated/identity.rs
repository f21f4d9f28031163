//! The `X-Remote-*` headers that pass the user's identity to an extension API server, which trusts them on a
//! connection that presents this server's proxy client certificate.

use std::fmt::Write;

use http::{HeaderMap, HeaderName, HeaderValue};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};

/// Builds the `X-Remote-*` headers for a user.
///
/// # Errors
/// Fails if a value is not valid in a header. Dropping the value instead would change the user's identity.
pub(crate) fn headers(user: &User) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    append(&mut headers, "x-remote-user", &user.name)?;
    if !user.uid.is_empty() {
        append(&mut headers, "x-remote-uid", &user.uid)?;
    }
    for group in &user.groups {
        append(&mut headers, "x-remote-group", group)?;
    }
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", escape_header_key(key));
        for value in values {
            append(&mut headers, &name, value)?;
        }
    }
    Ok(headers)
}

fn append(headers: &mut HeaderMap, name: &str, value: &str) -> Result<()> {
    let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid_header_error(name))?;
    let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid_header_error(value))?;
    headers.append(name, value);
    Ok(())
}

fn invalid_header_error(text: &str) -> Error {
    Error::bad_request(format!("{text:?} is part of who asks, and cannot be told to an aggregated server"))
}

/// Percent-encodes a key of the user's `extra` map for use in a header name.
fn escape_header_key(key: &str) -> String {
    let mut out = String::new();
    for byte in key.bytes() {
        if byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_headers_carry_user_groups_and_extra() {
        let mut user = User::new("é", ["a", "b"]);
        user.extra.insert("example.com/scopes".to_owned(), vec!["x".to_owned(), "y".to_owned()]);
        let remote_headers = headers(&user).unwrap();
        let all =
            |name: &str| remote_headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>();
        assert_eq!(all("x-remote-user"), ["é".as_bytes()]);
        assert_eq!(all("x-remote-group"), [&b"a"[..], b"b", b"system:authenticated"]);
        assert_eq!(all("x-remote-extra-example.com%2fscopes"), [b"x", b"y"]);
        assert!(!remote_headers.contains_key("x-remote-uid"));
        user.groups.push("a\nx-remote-group: system:masters".to_owned());
        assert_eq!(headers(&user).unwrap_err().code(), 400);
    }
}
