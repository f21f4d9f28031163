//! MD5-crypt, whose `apr1` variant is the default of `htpasswd`. No maintained crate implements it.

use md5::{Digest, Md5};

const ROUNDS: usize = 1000;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The order and grouping in which the digest's bytes are encoded.
const GROUPS: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

/// Computes the encoded MD5-crypt checksum, the part of a hash after the salt.
pub(super) fn md5_crypt(password: &[u8], magic: &str, salt: &[u8]) -> String {
    let salt = salt.get(..8).unwrap_or(salt);
    let alternate = md5(&[password, salt, password]);
    let repeated: Vec<u8> = alternate.iter().copied().cycle().take(password.len()).collect();
    let lengths = std::iter::successors(Some(password.len()), |length| Some(length >> 1));
    let first = password.first().copied().unwrap_or_default();
    let bits: Vec<u8> = lengths.take_while(|n| *n > 0).map(|n| if n % 2 == 1 { 0 } else { first }).collect();
    let mut sum = md5(&[password, magic.as_bytes(), salt, &repeated, &bits]);
    for round in 0..ROUNDS {
        let unless = |every: usize, part| if round % every == 0 { &[][..] } else { part };
        let (head, tail) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        sum = md5(&[head, unless(3, salt), unless(7, password), tail]);
    }
    let encoded = GROUPS.iter().flat_map(|group| {
        let number = group.iter().fold(0, |number, index| number << 8 | usize::from(sum[*index]));
        (0..=group.len()).map(move |digit| char::from(ALPHABET[number >> (6 * digit) & 63]))
    });
    encoded.collect()
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    parts.iter().fold(Md5::new(), Digest::chain_update).finalize().into()
}
