//! Tokens that an administrator has written into a file.

use std::collections::HashMap;
use std::fmt;

use async_trait::async_trait;
use kube_api_pki::token::TokenError;
use kube_api_storage::user::User;

use super::seal::Sealer;
use super::{TokenAuthenticator, TokenOwner};

/// Tokens that stay the same for as long as the server runs: those of `--token-auth-file`.
pub struct StaticTokens {
    sealer: Sealer,
    /// By the seal of the token.
    users: HashMap<Vec<u8>, User>,
}

/// Why a text is no list of tokens. The tokens are not named.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StaticTokensError {
    /// A line lacks a column.
    #[error("line {line}: must have at least 3 columns (token, user name, user uid), found {found}")]
    Columns {
        /// Which line, the first being 1.
        line: usize,
        /// How many columns it has.
        found: usize,
    },
    /// A quotation mark stands where none may, or has no other.
    #[error("line {0}: misplaced quotation mark")]
    Quotes(usize),
    /// There is no key to compare tokens by.
    #[error("failed to create the key for hashing tokens")]
    Key(#[source] crate::Error),
}

impl fmt::Debug for StaticTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticTokens").field("tokens", &self.users.len()).finish_non_exhaustive()
    }
}

impl StaticTokens {
    /// Reads lines of comma-separated values: token, user name, uid and, quoted if there are several, groups.
    /// ```
    /// let tokens = r#"s3cr3t,ann,1,"people,editors""#;
    /// assert!(kube_api::auth::StaticTokens::from_csv(tokens).is_ok());
    /// ```
    ///
    /// # Errors
    /// The first line that makes no sense.
    pub fn from_csv(text: &str) -> Result<Self, StaticTokensError> {
        let sealer = Sealer::new().map_err(StaticTokensError::Key)?;
        let mut users = HashMap::new();
        for (line, row) in (1..).zip(text.lines()).filter(|(_, row)| !row.is_empty()) {
            let columns = columns(row).ok_or(StaticTokensError::Quotes(line))?;
            let [token, name, uid, more @ ..] = columns.as_slice() else {
                return Err(StaticTokensError::Columns { line, found: columns.len() });
            };
            if token.is_empty() {
                tracing::warn!(line, "skipping empty token in token file");
                continue;
            }
            let groups = more.first().into_iter().flat_map(|groups| groups.split(','));
            let groups = groups.map(str::to_owned).collect();
            let user = User { name: name.clone(), uid: uid.clone(), groups, ..User::default() };
            if users.insert(sealer.seal(token).as_ref().to_vec(), user).is_some() {
                tracing::warn!(line, "duplicate token in token file, the later entry wins");
            }
        }
        Ok(Self { sealer, users })
    }
}

/// The columns of a line. In quotation marks a column may contain commas, and quotation marks twice.
fn columns(row: &str) -> Option<Vec<String>> {
    let (mut columns, mut rest) = (Vec::new(), row);
    loop {
        let mut column = String::new();
        if let Some(mut quoted) = rest.strip_prefix('"') {
            loop {
                let (part, after) = quoted.split_once('"')?;
                column.push_str(part);
                match after.strip_prefix('"') {
                    Some(more) => {
                        column.push('"');
                        quoted = more;
                    }
                    None => {
                        rest = after;
                        break;
                    }
                }
            }
        } else {
            let end = rest.find(',').unwrap_or(rest.len());
            column.push_str(&rest[..end]);
            rest = &rest[end..];
            if column.contains('"') {
                return None;
            }
        }
        columns.push(column);
        if rest.is_empty() {
            return Some(columns);
        }
        rest = rest.strip_prefix(',')?;
    }
}

#[async_trait]
impl TokenAuthenticator for StaticTokens {
    async fn authenticate(
        &self,
        token: &str,
        _audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let user = self.users.get(self.sealer.seal(token).as_ref());
        Ok(user.cloned().map(TokenOwner::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn security_15_a_token_is_its_line_s_user() {
        let text = "t1,ann,1\n\nt2,\"b \"\"ob\"\"\",2,\"g,h\",more\n,eve,3\nt3,eve,,g\r\n";
        let tokens = StaticTokens::from_csv(text).unwrap();
        let user = async |token| {
            let owner = tokens.authenticate(token, &[]).await.unwrap();
            owner.map(|owner| (owner.user.name, owner.user.uid, owner.user.groups.join(" ")))
        };
        let person = |name: &str, uid: &str, groups: &str| Some((name.into(), uid.into(), groups.into()));
        assert_eq!(user("t1").await, person("ann", "1", ""));
        assert_eq!(user("t2").await, person("b \"ob\"", "2", "g h"));
        assert_eq!(user("t3").await, person("eve", "", "g"));
        for other in ["", "t", "t11", "T1"] {
            assert_eq!(user(other).await, None, "{other}");
        }
        assert!(!format!("{tokens:?}").contains("t1"));
    }

    #[test]
    fn what_makes_no_sense_is_named_without_its_token() {
        for (text, reason) in [
            ("a,b,c\nsecret,b", "line 2: must have at least 3 columns (token, user name, user uid), found 2"),
            ("secret,\"b,c", "line 1: misplaced quotation mark"),
            ("secret,b\"c,d", "line 1: misplaced quotation mark"),
        ] {
            assert_eq!(StaticTokens::from_csv(text).unwrap_err().to_string(), reason);
        }
    }
}
