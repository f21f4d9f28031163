//! MD5-crypt, whose `apr1` variant is the default of `htpasswd`. No maintained crate implements it.

use md5::{Digest, Md5};

const ROUNDS: usize = 1000;
const MAX_SALT_LEN: usize = 8;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The order and grouping in which the digest's bytes are encoded.
const GROUPS: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

/// Computes the encoded MD5-crypt checksum, the part of a hash after the salt.
///
/// The format prescribes every step, and most have no reason beyond making the computation slow.
pub(super) fn md5_crypt(password: &[u8], magic: &str, salt: &[u8]) -> String {
    let salt = salt.get(..MAX_SALT_LEN).unwrap_or(salt);
    let mut sum = initial_digest(password, magic, salt);

    for round in 0..ROUNDS {
        let is_odd = round % 2 == 1;
        let mut hasher = Md5::new();
        hasher.update(if is_odd { password } else { &sum[..] });
        if round % 3 != 0 {
            hasher.update(salt);
        }
        if round % 7 != 0 {
            hasher.update(password);
        }
        hasher.update(if is_odd { &sum[..] } else { password });
        sum = hasher.finalize().into();
    }
    encode(&sum)
}

fn initial_digest(password: &[u8], magic: &str, salt: &[u8]) -> [u8; 16] {
    let mut hasher = Md5::new();
    hasher.update(password);
    hasher.update(magic);
    hasher.update(salt);

    // A second digest is repeated up to the length of the password.
    let alternate = Md5::digest([password, salt, password].concat());
    for byte in alternate.iter().cycle().take(password.len()) {
        hasher.update([*byte]);
    }

    // Each bit of the password's length adds one byte.
    let first = password.first().copied().unwrap_or_default();
    let mut length = password.len();
    while length > 0 {
        hasher.update([if length % 2 == 1 { 0 } else { first }]);
        length /= 2;
    }
    hasher.finalize().into()
}

/// Encodes a digest in crypt's variant of Base64, which puts the least significant digit first.
fn encode(sum: &[u8; 16]) -> String {
    let mut encoded = String::new();
    for group in GROUPS {
        let mut number = 0;
        for &index in group {
            number = number << 8 | usize::from(sum[index]);
        }
        for _ in 0..=group.len() {
            encoded.push(char::from(ALPHABET[number % ALPHABET.len()]));
            number /= ALPHABET.len();
        }
    }
    encoded
}
