use std::fmt;
use std::str::FromStr;

use ring::rand::{SecureRandom, SystemRandom};

use crate::{Error, Result};

const ID_LEN: usize = 6;
const SECRET_LEN: usize = 16;
const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// A bootstrap token, written as `ID.SECRET`. Its holder may request a node certificate. The ID is public.
#[derive(Clone, PartialEq, Eq)]
pub struct BootstrapToken {
    id: String,
    secret: String,
}

impl fmt::Debug for BootstrapToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapToken").field("id", &self.id).finish_non_exhaustive()
    }
}

impl BootstrapToken {
    /// Generates a cryptographically random token.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the system's random number generator fails.
    pub fn generate() -> Result<Self> {
        let random = SystemRandom::new();
        let mut text = String::new();
        while text.len() < ID_LEN + SECRET_LEN {
            let mut bytes = [0; 32];
            random.fill(&mut bytes).map_err(|_| Error::Unavailable {
                what: "randomness",
                reason: "the system gives none".to_owned(),
            })?;

            for value in bytes.map(usize::from) {
                // Larger values are discarded to avoid modulo bias.
                if value < 256 - 256 % ALPHABET.len() {
                    text.push(char::from(ALPHABET[value % ALPHABET.len()]));
                }
            }
        }

        text.truncate(ID_LEN + SECRET_LEN);
        let secret = text.split_off(ID_LEN);
        Ok(Self { id: text, secret })
    }

    /// Returns the token's public ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the token's secret part.
    pub fn secret(&self) -> &str {
        &self.secret
    }
}

impl FromStr for BootstrapToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Some((id, secret)) = text.split_once('.')
            && is_valid_part(id, ID_LEN)
            && is_valid_part(secret, SECRET_LEN)
        {
            return Ok(Self { id: id.to_owned(), secret: secret.to_owned() });
        }

        // The error does not quote the input, which may be a slightly mistyped real token.
        let message = "a bootstrap token is 6 lowercase letters or digits, a dot and 16 more";
        Err(Error::Invalid(message.to_owned()))
    }
}

fn is_valid_part(part: &str, length: usize) -> bool {
    part.len() == length && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}
