//! Static bearer tokens from an administrator's token file.

use std::collections::HashMap;
use std::fmt;

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_pki::token::TokenError;

use super::secret_hasher::SecretHasher;
use super::{TokenAuthenticator, TokenOwner};

/// The static tokens of `--token-auth-file`, which are fixed for the lifetime of the server.
pub struct StaticTokens {
    hasher: SecretHasher,
    /// The users, keyed by the HMAC of their token.
    users: HashMap<Vec<u8>, User>,
}

/// An error from parsing a token file. The message never contains a token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StaticTokensError {
    /// A line has fewer than three columns.
    #[error("line {line}: must have at least 3 columns (token, user name, user uid), found {found}")]
    Columns {
        /// The line number, starting at 1.
        line: usize,
        /// The number of columns on the line.
        found: usize,
    },
    /// A line has a misplaced or unmatched quotation mark.
    #[error("line {0}: misplaced quotation mark")]
    Quotes(usize),
    /// The key for hashing tokens could not be generated.
    #[error("failed to create the key for hashing tokens")]
    Key(#[source] crate::Error),
}

impl fmt::Debug for StaticTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticTokens").field("tokens", &self.users.len()).finish_non_exhaustive()
    }
}

impl StaticTokens {
    /// Parses CSV lines of token, user name, UID and optional groups. Several groups must be quoted.
    /// ```
    /// let tokens = r#"s3cr3t,ann,1,"people,editors""#;
    /// assert!(kube_api::auth::StaticTokens::from_csv(tokens).is_ok());
    /// ```
    ///
    /// # Errors
    /// Fails on the first invalid line.
    pub fn from_csv(text: &str) -> Result<Self, StaticTokensError> {
        let hasher = SecretHasher::new().map_err(StaticTokensError::Key)?;
        let mut users = HashMap::new();
        for (line, row) in (1..).zip(text.lines()).filter(|(_, row)| !row.is_empty()) {
            let columns = parse_csv_line(row).ok_or(StaticTokensError::Quotes(line))?;
            let [token, name, uid, more @ ..] = columns.as_slice() else {
                return Err(StaticTokensError::Columns { line, found: columns.len() });
            };
            if token.is_empty() {
                tracing::warn!(line, "skipping empty token in token file");
                continue;
            }

            let groups = match more.first() {
                Some(groups) => groups.split(',').map(str::to_owned).collect(),
                None => Vec::new(),
            };
            let user = User { name: name.clone(), uid: uid.clone(), groups, ..User::default() };
            let replaced = users.insert(hasher.hash_secret(token).as_ref().to_vec(), user);
            if replaced.is_some() {
                tracing::warn!(line, "duplicate token in token file, the later entry wins");
            }
        }
        Ok(Self { hasher, users })
    }
}

/// Splits a CSV line into columns. Returns `None` if a quotation mark is misplaced.
fn parse_csv_line(row: &str) -> Option<Vec<String>> {
    let mut columns = Vec::new();
    let mut rest = row;
    loop {
        let (column, after) = match rest.strip_prefix('"') {
            Some(quoted) => split_quoted_column(quoted)?,
            None => split_plain_column(rest)?,
        };
        columns.push(column);

        if after.is_empty() {
            return Some(columns);
        }
        rest = after.strip_prefix(',')?;
    }
}

/// Returns an unquoted column and the text after it.
fn split_plain_column(text: &str) -> Option<(String, &str)> {
    let (column, after) = text.split_at(text.find(',').unwrap_or(text.len()));
    if column.contains('"') {
        return None;
    }
    Some((column.to_owned(), after))
}

/// Returns a quoted column and the text after it. `text` starts after the opening quotation mark.
fn split_quoted_column(mut text: &str) -> Option<(String, &str)> {
    let mut column = String::new();
    loop {
        let (part, after) = text.split_once('"')?;
        column.push_str(part);

        // A doubled quotation mark stands for one, and a single one ends the column.
        let Some(more) = after.strip_prefix('"') else { return Some((column, after)) };
        column.push('"');
        text = more;
    }
}

#[async_trait]
impl TokenAuthenticator for StaticTokens {
    async fn authenticate(
        &self,
        token: &str,
        _audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let user = self.users.get(self.hasher.hash_secret(token).as_ref());
        Ok(user.cloned().map(TokenOwner::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn security_static_token_authenticates_as_user_on_its_line() {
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
    fn static_token_parse_error_does_not_leak_token() {
        for (text, reason) in [
            ("a,b,c\nsecret,b", "line 2: must have at least 3 columns (token, user name, user uid), found 2"),
            ("secret,\"b,c", "line 1: misplaced quotation mark"),
            ("secret,b\"c,d", "line 1: misplaced quotation mark"),
        ] {
            assert_eq!(StaticTokens::from_csv(text).unwrap_err().to_string(), reason);
        }
    }
}
