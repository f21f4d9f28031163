//! Finds the matching bracket in JSON using one bitmask per 64-byte block, which avoids the per-byte branches
//! that slow parsers down.

const BLOCK_SIZE: usize = 64;

/// The scanner state that carries over from one block to the next.
#[derive(Default)]
struct BracketScanState {
    depth: u32,
    /// A bitmask of all ones if the previous 64-byte block ended inside a JSON string.
    quoted: u64,
    /// The lowest bit is set if the block's first byte is escaped by a backslash.
    escaped: u64,
}

/// Returns the length of the JSON array or object at the start of `text`, or `None` if it is unterminated.
pub(super) fn length(text: &[u8]) -> Option<usize> {
    let (blocks, rest) = text.as_chunks::<BLOCK_SIZE>();
    let mut carry = BracketScanState::default();
    for (index, block) in blocks.iter().enumerate() {
        if let Some(end) = carry.find_end(block) {
            return Some(index * BLOCK_SIZE + end);
        }
    }

    // Spaces pad the last block without changing its meaning.
    let mut last = [b' '; BLOCK_SIZE];
    last[..rest.len()].copy_from_slice(rest);
    Some(blocks.len() * BLOCK_SIZE + carry.find_end(&last)?)
}

impl BracketScanState {
    /// Scans a block, and returns the offset just past the matching bracket if the block contains it.
    fn find_end(&mut self, block: &[u8; BLOCK_SIZE]) -> Option<usize> {
        let outside = !self.string_mask(block);
        // Square and curly brackets differ only in bit `0x20`.
        let opening = bitmask(block, |byte| byte | 0x20 == b'{') & outside;
        let mut brackets = opening | (bitmask(block, |byte| byte | 0x20 == b'}') & outside);
        while brackets != 0 {
            let at = brackets.trailing_zeros();
            // An opening bracket adds one level and a closing one removes one, without a branch to mispredict.
            self.depth = (self.depth + 2 * u32::from((opening >> at) & 1 == 1)).saturating_sub(1);
            if self.depth == 0 {
                return Some(at as usize + 1);
            }
            brackets &= brackets - 1;
        }
        None
    }

    /// Returns the mask of the bytes inside strings, which follow an odd number of unescaped quotes.
    fn string_mask(&mut self, block: &[u8; BLOCK_SIZE]) -> u64 {
        let mut escaped = std::mem::take(&mut self.escaped);
        let mut backslashes = bitmask(block, |byte| byte == b'\\') & !escaped;
        while backslashes != 0 {
            let first = backslashes.isolate_lowest_one();
            escaped |= first << 1;
            self.escaped = first >> 63;
            backslashes &= !(first | (first << 1));
        }

        // A prefix XOR: each bit becomes the parity of the quotes up to it.
        let mut parity = bitmask(block, |byte| byte == b'"') & !escaped;
        for shift in [1, 2, 4, 8, 16, 32] {
            parity ^= parity << shift;
        }

        // The last bit is spread over the whole mask for the next block.
        let inside = parity ^ self.quoted;
        self.quoted = (inside >> 63).wrapping_neg();
        inside
    }
}

/// Returns the bitmask of the bytes that satisfy `predicate`. The loop that tests the bytes vectorizes only
/// if the compiler cannot fuse it with the packing loop, where a multiplication packs eight flags into a
/// byte.
#[inline(always)]
fn bitmask(block: &[u8; BLOCK_SIZE], predicate: impl Fn(u8) -> bool) -> u64 {
    let mut flags = *block;
    let mut all = 0;
    for flag in &mut flags {
        *flag = u8::from(predicate(*flag));
    }
    for eight in std::hint::black_box(&flags).as_chunks().0 {
        all = (all >> 8) | (u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) & (0xff << 56));
    }
    all
}
