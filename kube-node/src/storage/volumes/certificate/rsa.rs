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
    let p_order = p.wrapping_sub(&U4096::ONE);
    let q_order = q.wrapping_sub(&U4096::ONE);

    // The names and the order of the fields are those of RFC 8017, appendix A.1.2.
    let version = U4096::ZERO;
    let modulus = p.wrapping_mul(q);
    let private_exponent = inverse(&PUBLIC_EXPONENT, p_order.wrapping_mul(&q_order))?;
    let exponent1 = private_exponent.rem(&non_zero(p_order)?);
    let exponent2 = private_exponent.rem(&non_zero(q_order)?);
    let coefficient = inverse(q, *p)?;
    let fields =
        [version, modulus, PUBLIC_EXPONENT, private_exponent, *p, *q, exponent1, exponent2, coefficient];

    Some(yasna::construct_der(|der| {
        der.write_sequence(|der| {
            for field in &fields {
                der.next().write_bigint_bytes(&field.to_be_bytes(), true);
            }
        })
    }))
}

fn inverse(number: &U4096, modulus: U4096) -> Option<U4096> {
    number.invert_mod(&non_zero(modulus)?).into()
}

fn non_zero(number: U4096) -> Option<NonZero<U4096>> {
    number.to_nz().into()
}
