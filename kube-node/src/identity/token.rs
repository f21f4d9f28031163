use std::fmt;
use std::str::FromStr;

use ring::rand::{SecureRandom, SystemRandom};

use crate::{Error, Result};

const ID: usize = 6;
const SECRET: usize = 16;
const LETTERS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// A bootstrap token, written `ID.SECRET`: whoever has it may ask for a node's certificate. The id is no secret.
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
    /// A token that nobody can guess.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the system has no random numbers.
    pub fn generate() -> Result<Self> {
        let (random, mut text) = (SystemRandom::new(), String::new());
        while text.len() < ID + SECRET {
            let mut bytes = [0; 32];
            let reason = "the system gives none".to_owned();
            random.fill(&mut bytes).map_err(|_| Error::Unavailable { what: "randomness", reason })?;
            // Seven times the letters: the rest would make the first of them likelier.
            let letters = bytes.iter().filter(|byte| **byte < 252).map(|byte| usize::from(*byte) % 36);
            text.extend(letters.filter_map(|at| LETTERS.get(at)).map(|letter| char::from(*letter)));
        }
        text.truncate(ID + SECRET);
        let secret = text.split_off(ID);
        Ok(Self { id: text, secret })
    }

    /// The part that names the token.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The part that only its owner knows.
    pub fn secret(&self) -> &str {
        &self.secret
    }
}

impl FromStr for BootstrapToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let is_word = |word: &str, length| {
            word.len() == length
                && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        };
        let parts = text.split_once('.').filter(|(id, secret)| is_word(id, ID) && is_word(secret, SECRET));
        let (id, secret) = parts.ok_or_else(|| {
            // What was typed may be nearly a token.
            Error::Invalid("a bootstrap token is 6 lowercase letters or digits, a dot and 16 more".to_owned())
        })?;
        Ok(Self { id: id.to_owned(), secret: secret.to_owned() })
    }
}
