//! Tests and changes bits of the packet mark, and leaves the other bits alone.

use kube_netproxy_netlink::expr::{self, Comparison};

use super::{DATA_REGISTER, META_DREG, META_KEY, META_SREG, NftExpressions, compare_masked, encode};

pub(in crate::network) fn has_mark(bits: u32) -> NftExpressions {
    encode(|out| {
        expr::numeric(out, "meta", &[(META_DREG, DATA_REGISTER), (META_KEY, expr::META_MARK)]);
        compare_masked(out, &bits.to_ne_bytes(), Comparison::Equal, &bits.to_ne_bytes());
    })
}

pub(in crate::network) fn set_mark(bits: u32) -> NftExpressions {
    replace_bits(bits, bits)
}

pub(in crate::network) fn clear_mark(bits: u32) -> NftExpressions {
    replace_bits(bits, 0)
}

fn replace_bits(bits: u32, value: u32) -> NftExpressions {
    encode(|out| {
        expr::numeric(out, "meta", &[(META_DREG, DATA_REGISTER), (META_KEY, expr::META_MARK)]);
        expr::bitwise(out, DATA_REGISTER, &(!bits).to_ne_bytes(), &value.to_ne_bytes());
        expr::numeric(out, "meta", &[(META_KEY, expr::META_MARK), (META_SREG, DATA_REGISTER)]);
    })
}
