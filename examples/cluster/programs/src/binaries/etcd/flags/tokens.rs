//! Parses the `--auth-token` flag.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::value::duration;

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

const DEFAULT_TTL: Duration = Duration::from_secs(300);

/// Parses `jwt,sign-method=RS256,priv-key=FILE` and the like. Returns `None` for `simple`.
pub(super) fn parse_auth_token(text: &str) -> Result<Option<JwtFlags>, String> {
    let invalid = || "auth: invalid auth options".to_owned();
    let mut parts = text.split(',');
    let kind = parts.next();
    let mut options = BTreeMap::new();
    for part in parts {
        let (name, value) = part.split_once('=').ok_or_else(invalid)?;
        if value.contains('=') || options.insert(name, value).is_some() {
            return Err(invalid());
        }
    }
    if kind == Some("simple") {
        return Ok(None);
    }
    // An option with an empty value counts as unset.
    let mut option = |name| options.remove(name).filter(|value| !value.is_empty());
    let method = option("sign-method").filter(|_| kind == Some("jwt")).ok_or_else(invalid)?;
    Ok(Some(JwtFlags {
        method: method.to_owned(),
        public_key: option("pub-key").map(PathBuf::from),
        private_key: option("priv-key").map(PathBuf::from),
        ttl: option("ttl").map_or(Some(DEFAULT_TTL), duration).ok_or_else(invalid)?,
        unknown: options.into_keys().map(str::to_owned).collect(),
    }))
}
