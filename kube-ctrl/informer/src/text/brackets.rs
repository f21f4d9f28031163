//! Finds the bracket that closes another one, in blocks with a bit for each byte: a branch for each byte is what makes parsers slow.

const BLOCK: usize = 64;

/// What earlier blocks mean for the next one.
#[derive(Default)]
struct Carry {
    depth: u32,
    /// All bits if a string goes on.
    quoted: u64,
    /// The lowest bit if the first byte follows a backslash.
    escaped: u64,
}

/// The length of the list or object that a text begins with; none if it does not end.
pub(super) fn length(text: &[u8]) -> Option<usize> {
    let ((blocks, rest), mut carry) = (text.as_chunks::<BLOCK>(), Carry::default());
    let within = blocks.iter().enumerate().find_map(|(at, block)| Some(at * BLOCK + carry.end(block)?));
    within.or_else(|| {
        let mut last = [b' '; BLOCK];
        last[..rest.len()].copy_from_slice(rest);
        Some(blocks.len() * BLOCK + carry.end(&last)?)
    })
}

impl Carry {
    /// How much of a block there is up to the end, if that is in it.
    fn end(&mut self, block: &[u8; BLOCK]) -> Option<usize> {
        let outside = !self.strings(block);
        // Square and curly brackets differ in this bit alone.
        let opening = bits(block, |byte| byte | 0x20 == b'{') & outside;
        let mut brackets = opening | (bits(block, |byte| byte | 0x20 == b'}') & outside);
        while brackets != 0 {
            let at = brackets.trailing_zeros();
            self.depth = (self.depth + 2 * u32::from((opening >> at) & 1 == 1)).saturating_sub(1);
            if self.depth == 0 {
                return Some(at as usize + 1);
            }
            brackets &= brackets - 1;
        }
        None
    }

    /// The bytes that are in strings: those after an odd number of quotes.
    fn strings(&mut self, block: &[u8; BLOCK]) -> u64 {
        let mut escaped = std::mem::take(&mut self.escaped);
        let mut backslashes = bits(block, |byte| byte == b'\\') & !escaped;
        while backslashes != 0 {
            let first = 1 << backslashes.trailing_zeros();
            (escaped, self.escaped) = (escaped | (first << 1), first >> 63);
            backslashes &= !(first | (first << 1));
        }
        let quotes = bits(block, |byte| byte == b'"') & !escaped;
        let inside = [1, 2, 4, 8, 16, 32].iter().fold(quotes, |odd, by| odd ^ (odd << by)) ^ self.quoted;
        self.quoted = (inside >> 63).wrapping_neg();
        inside
    }
}

/// A bit for each byte that is so. Compilers make vector instructions of the first loop as long as they cannot mix it with the second, where
/// a product moves eight of its results into a byte.
#[inline(always)]
fn bits(block: &[u8; BLOCK], is: impl Fn(u8) -> bool) -> u64 {
    let (mut flags, mut all) = (*block, 0);
    for flag in &mut flags {
        *flag = u8::from(is(*flag));
    }
    for eight in std::hint::black_box(&flags).as_chunks().0 {
        all = (all >> 8) | (u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) & (0xff << 56));
    }
    all
}
