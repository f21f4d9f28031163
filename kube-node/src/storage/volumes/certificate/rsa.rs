//! Generates RSA keys, which `ring` can use but not create.
//!
//! The `rsa` crate would bring a second implementation of signing and decryption, of which nothing is needed.

use std::num::NonZeroU32;

use crypto_bigint::{NonZero, U4096, Uint};
use crypto_primes::{Flavor, hazmat::SmallFactorsSieve, is_prime};
use ring::rand::{SecureRandom, SystemRandom};

use super::key::failed;
use crate::Result;

const PUBLIC_EXPONENT: U4096 = U4096::from_u32(65_537);

/// Returns a PKCS #1 `RSAPrivateKey` whose two primes have `LIMBS` words each, and at most 2048 bits.
pub(super) fn generate<const LIMBS: usize>() -> Result<Vec<u8>> {
    loop {
        let p = random_prime::<LIMBS>()?;
        let q = random_prime::<LIMBS>()?;
        if let Some(key) = private_key(&p.max(q).resize(), &p.min(q).resize()) {
            return Ok(key);
        }
    }
}

fn random_prime<const LIMBS: usize>() -> Result<Uint<LIMBS>> {
    let bits = NonZeroU32::new(Uint::<LIMBS>::BITS).ok_or_else(|| failed("its size is 0"))?;
    let mut bytes = vec![0; Uint::<LIMBS>::BYTES];
    loop {
        SystemRandom::new().fill(&mut bytes).map_err(failed)?;
        // With their two highest bits set, the product of the primes has the full length.
        bytes[0] |= 0xc0;
        let mut candidates =
            SmallFactorsSieve::new(Uint::<LIMBS>::from_be_slice(&bytes), bits, false).map_err(failed)?;
        if let Some(prime) = candidates.find(|candidate| is_prime(Flavor::Any, candidate)) {
            return Ok(prime);
        }
    }
}

/// Encodes the key of two primes. Returns `None` in the rare case that the public exponent has no inverse.
fn private_key(p: &U4096, q: &U4096) -> Option<Vec<u8>> {
    let modulus = |n: U4096| -> Option<NonZero<U4096>> { n.to_nz().into() };
    let inverse = |n: &U4096, of: U4096| -> Option<U4096> { n.invert_mod(&modulus(of)?).into() };
    let [p_order, q_order] = [p, q].map(|prime| prime.wrapping_sub(&U4096::ONE));
    let d = inverse(&PUBLIC_EXPONENT, p_order.wrapping_mul(&q_order))?;
    let dp = d.rem(&modulus(p_order)?);
    let dq = d.rem(&modulus(q_order)?);
    let version = U4096::ZERO;
    let fields = [version, p.wrapping_mul(q), PUBLIC_EXPONENT, d, *p, *q, dp, dq, inverse(q, *p)?];
    Some(yasna::construct_der(|der| {
        der.write_sequence(|der| {
            fields.iter().for_each(|field| der.next().write_bigint_bytes(&field.to_be_bytes(), true))
        })
    }))
}
