//! Verifies password hashes in the formats of `htpasswd` and `openssl passwd`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, SHA256, digest};
use sha_crypt::{PasswordVerifier, ShaCrypt};

use super::md5_crypt::md5_crypt;

/// Cost limits, so that a Secret's author cannot make one request occupy a thread for more than about a second.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_SHA_ROUNDS: u32 = 1_000_000;

/// A parsed password hash from an htpasswd entry.
#[derive(Clone)]
pub(super) enum PasswordHash {
    Bcrypt(String),
    ShaCrypt(String),
    Md5Crypt { magic: &'static str, salt: String, sum: String },
    Sha1 { sum: Vec<u8>, salt: Vec<u8> },
    Plain(String),
}

/// The reason why a password hash is unusable. The messages quote nothing of the hash, so they may be logged.
#[derive(Debug, thiserror::Error)]
pub(super) enum HashError {
    /// The scheme is unknown, or is DES `crypt`.
    #[error("the scheme is not supported")]
    UnsupportedScheme,
    #[error("the hash is incomplete")]
    Incomplete,
    #[error("the hash is not valid Base64")]
    InvalidBase64(#[from] base64::DecodeError),
    #[error("the cost is not a number")]
    InvalidCost(#[from] std::num::ParseIntError),
    #[error("the cost exceeds {max}")]
    ExcessiveCost { max: u32 },
}

impl PasswordHash {
    pub(super) fn parse(text: &str) -> Result<Self, HashError> {
        if let Some(encoded) = text.strip_prefix("{SHA}").or_else(|| text.strip_prefix("{SSHA}")) {
            let bytes = STANDARD.decode(encoded)?;
            let (sum, salt) = bytes.split_at_checked(SHA1_OUTPUT_LEN).ok_or(HashError::Incomplete)?;
            return Ok(Self::Sha1 { sum: sum.to_vec(), salt: salt.to_vec() });
        }
        if let Some(password) = text.strip_prefix("{PLAIN}") {
            return Ok(Self::Plain(password.to_owned()));
        }

        // The others have the modular crypt format, `$scheme$setting$rest`.
        let fields = text.strip_prefix('$').ok_or(HashError::UnsupportedScheme)?;
        let (scheme, fields) = fields.split_once('$').ok_or(HashError::Incomplete)?;
        let (setting, rest) = fields.split_once('$').ok_or(HashError::Incomplete)?;
        match scheme {
            "2a" | "2b" | "2y" => {
                check_cost(setting, MAX_BCRYPT_COST)?;
                Ok(Self::Bcrypt(text.to_owned()))
            }
            "5" | "6" => {
                if let Some(rounds) = setting.strip_prefix("rounds=") {
                    check_cost(rounds, MAX_SHA_ROUNDS)?;
                }
                Ok(Self::ShaCrypt(text.to_owned()))
            }
            "apr1" => Ok(Self::Md5Crypt { magic: "$apr1$", salt: setting.to_owned(), sum: rest.to_owned() }),
            "1" => Ok(Self::Md5Crypt { magic: "$1$", salt: setting.to_owned(), sum: rest.to_owned() }),
            _ => Err(HashError::UnsupportedScheme),
        }
    }

    /// Verifies `password` against the hash. This is CPU-bound and blocks the thread.
    pub(super) fn verify(&self, password: &[u8]) -> bool {
        match self {
            // `parse` checks only the cost of these two. A hash that is malformed otherwise matches no password.
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::ShaCrypt(hash) => ShaCrypt::default().verify_password(password, hash.as_str()).is_ok(),
            Self::Md5Crypt { magic, salt, sum } => {
                timing_safe_eq(md5_crypt(password, magic, salt.as_bytes()).as_bytes(), sum.as_bytes())
            }
            Self::Sha1 { sum, salt } => {
                timing_safe_eq(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, salt].concat()).as_ref(), sum)
            }
            Self::Plain(plain) => timing_safe_eq(password, plain.as_bytes()),
        }
    }
}

fn check_cost(cost: &str, max: u32) -> Result<(), HashError> {
    if cost.parse::<u32>()? > max {
        return Err(HashError::ExcessiveCost { max });
    }
    Ok(())
}

/// Compares two byte strings by their digests, so that timing does not reveal where they differ.
fn timing_safe_eq(one: &[u8], other: &[u8]) -> bool {
    digest(&SHA256, one).as_ref() == digest(&SHA256, other).as_ref()
}
