//! Parses the `--auth-token` flag.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::error::ValueError;
use super::value::duration;

const DEFAULT_TTL: Duration = Duration::from_secs(300);

/// The JWT signing options of `--auth-token`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JwtFlags {
    pub(crate) method: String,
    pub(crate) public_key: Option<PathBuf>,
    pub(crate) private_key: Option<PathBuf>,
    pub(crate) ttl: Duration,
    /// Unknown option names. As in etcd, they are ignored with a warning.
    pub(crate) unknown: Vec<String>,
}

/// Parses `jwt,sign-method=RS256,priv-key=FILE` and the like. Returns `None` for `simple`.
pub(super) fn parse_auth_token(text: &str) -> Result<Option<JwtFlags>, ValueError> {
    let mut parts = text.split(',');
    let kind = parts.next();

    // Malformed options are an error even for `simple`, which uses none.
    let mut options = BTreeMap::new();
    for part in parts {
        let (name, value) = part.split_once('=').ok_or(ValueError::InvalidAuthOptions)?;
        if value.contains('=') || options.contains_key(name) {
            return Err(ValueError::InvalidAuthOptions);
        }
        options.insert(name, value);
    }

    match kind {
        Some("simple") => Ok(None),
        Some("jwt") => jwt_flags(options).map(Some),
        _ => Err(ValueError::InvalidAuthOptions),
    }
}

fn jwt_flags(mut options: BTreeMap<&str, &str>) -> Result<JwtFlags, ValueError> {
    // An option with an empty value counts as unset.
    let mut take = |name| options.remove(name).filter(|value| !value.is_empty());

    let method = take("sign-method").ok_or(ValueError::InvalidAuthOptions)?.to_owned();
    let public_key = take("pub-key").map(PathBuf::from);
    let private_key = take("priv-key").map(PathBuf::from);
    let ttl = match take("ttl") {
        Some(text) => duration(text).ok_or(ValueError::InvalidAuthOptions)?,
        None => DEFAULT_TTL,
    };

    let unknown = options.into_keys().map(str::to_owned).collect();
    Ok(JwtFlags { method, public_key, private_key, ttl, unknown })
}
