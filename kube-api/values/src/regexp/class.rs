//! Parses regex character classes.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::Error;
use super::cursor::PatternCursor;
use super::subexpression::TOO_LARGE;

/// The maximum number of ranges and case-folded letters in a pattern: `\pL` takes three bytes but has 700 ranges.
pub(super) const MAX_CLASS_WORK: usize = 1 << 20;
/// Limits the search for the end of a POSIX class, which every `[:` starts anew.
const MAX_POSIX_CLASS_BYTES: usize = 256;
const BAD_RANGE: &str = "invalid character class range";

/// The POSIX classes. Each string lists ranges as pairs of a first and a last character.
const POSIX_CLASSES: [(&str, &str); 14] = [
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7f"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\x7f"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZaz__"),
    ("xdigit", "09AFaf"),
];
const PERL_CLASSES: [(char, &str); 3] = [('d', "09"), ('s', "\t\n\x0c\r  "), ('w', "09AZaz__")];

/// Case sensitivity: whether the `(?i)` flag is set.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CaseSensitivity {
    #[default]
    Sensitive,
    Insensitive,
}

/// The characters that case folding can affect.
static CASED: LazyLock<ClassUnicode> = LazyLock::new(|| {
    let is_cased = |char: &char| char.is_lowercase() || char.to_lowercase().next() != Some(*char);
    ClassUnicode::new(('A'..'\u{20000}').filter(is_cased).map(|char| ClassUnicodeRange::new(char, char)))
});

impl PatternCursor<'_> {
    /// Applies case folding to a class, and counts the work. A negation must be applied after it.
    fn finish_class(&mut self, case: CaseSensitivity, mut class: ClassUnicode) -> ClassUnicode {
        self.class_work += class.ranges().len();
        if case == CaseSensitivity::Insensitive {
            // Folding visits every code point, and a class may have a million.
            let mut letters = class.clone();
            if !class.is_ascii() {
                letters.intersect(&CASED);
            }
            self.class_work += letters.iter().map(ClassUnicodeRange::len).sum::<usize>();
            letters.case_fold_simple();
            class.union(&letters);
        }
        class
    }

    /// Returns the class of the code points from `first` to `last`. Surrogates are excluded, because no
    /// string contains them.
    pub(super) fn range(&mut self, case: CaseSensitivity, first: u32, last: u32) -> ClassUnicode {
        let first = char::from_u32(first).unwrap_or('\u{e000}');
        let last = char::from_u32(last).unwrap_or('\u{d7ff}');
        if first > last {
            return ClassUnicode::empty();
        }
        self.finish_class(case, ClassUnicode::new([ClassUnicodeRange::new(first, last)]))
    }

    /// Parses a bracketed class, starting at its `[`.
    pub(super) fn parse_bracketed_class(&mut self, case: CaseSensitivity) -> Result<ClassUnicode, Error> {
        let whole = self.rest;
        self.eat("[");
        let negated = self.eat("^");
        let mut ranges = Vec::new();
        loop {
            if self.rest.is_empty() {
                return Err(Error::new("missing closing ]", whole));
            }
            ranges.extend(self.parse_class_item(case)?.iter().copied());
            if self.class_work > MAX_CLASS_WORK {
                return Err(Error::new(TOO_LARGE, whole));
            }
            // This comes after the first item, because a leading `]` is a literal.
            if self.eat("]") {
                break;
            }
        }

        // The items are already case folded.
        let mut class = self.finish_class(CaseSensitivity::Sensitive, ClassUnicode::new(ranges));
        if negated {
            class.negate();
        }
        Ok(class)
    }

    /// Parses one item between brackets: a named class, a range or a character.
    fn parse_class_item(&mut self, case: CaseSensitivity) -> Result<ClassUnicode, Error> {
        if let Some(class) = self.parse_posix_class(case)? {
            return Ok(class);
        }
        if let Some(class) = self.parse_escaped_class(case)? {
            return Ok(class);
        }

        let start = *self;
        let first = self.parse_literal()?;
        // A dash at the end of the class or of the pattern is a literal.
        let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.eat("-");
        let last = if is_range { self.parse_literal()? } else { first };
        if last < first {
            return Err(self.error(BAD_RANGE, start));
        }
        Ok(self.range(case, first, last))
    }

    /// Parses a POSIX class such as `[:alpha:]` or `[:^alpha:]`, if one is next.
    fn parse_posix_class(&mut self, case: CaseSensitivity) -> Result<Option<ClassUnicode>, Error> {
        let start = *self;
        let Some(inside) = self.rest.strip_prefix("[:") else { return Ok(None) };
        let searched = &inside[..inside.floor_char_boundary(MAX_POSIX_CLASS_BYTES)];
        let Some((name, _)) = searched.split_once(":]") else { return Ok(None) };
        self.rest = &inside[name.len() + ":]".len()..];

        let negated = name.starts_with('^');
        let name = name.trim_prefix('^');
        let Some((_, ranges)) = POSIX_CLASSES.iter().find(|(candidate, _)| *candidate == name) else {
            return Err(self.error(BAD_RANGE, start));
        };

        let mut class = self.finish_class(case, ascii_class(ranges));
        if negated {
            class.negate();
        }
        Ok(Some(class))
    }

    /// Parses a Perl or Unicode class such as `\d` or `\p{Greek}`, if one is next.
    pub(super) fn parse_escaped_class(
        &mut self,
        case: CaseSensitivity,
    ) -> Result<Option<ClassUnicode>, Error> {
        let mut ahead = *self;
        if !ahead.eat("\\") {
            return Ok(None);
        }
        let Some(letter) = ahead.next() else { return Ok(None) };
        let mut negated = letter.is_ascii_uppercase();
        let letter = letter.to_ascii_lowercase();

        let class = if letter == 'p' {
            let Some((class, has_caret)) = ahead.parse_unicode_property() else {
                return Err(ahead.error(BAD_RANGE, *self));
            };
            // The two negations of `\P{^Greek}` cancel out.
            if has_caret {
                negated = !negated;
            }
            class
        } else if let Some((_, ranges)) = PERL_CLASSES.iter().find(|(candidate, _)| *candidate == letter) {
            ascii_class(ranges)
        } else {
            return Ok(None);
        };
        *self = ahead;

        let mut class = self.finish_class(case, class);
        if negated {
            class.negate();
        }
        Ok(Some(class))
    }

    /// Parses a Unicode category or script name. Returns its class and whether a `^` negates it.
    fn parse_unicode_property(&mut self) -> Option<(ClassUnicode, bool)> {
        let start = *self;
        if self.next()? != '{' {
            return Some((unicode_class(self.consumed_since(start))?, false));
        }
        let inverted = self.eat("^");
        let Some(name) = self.take_until("}") else {
            self.rest = "";
            return None;
        };
        Some((unicode_class(name)?, inverted))
    }
}

fn ascii_class(pairs: &str) -> ClassUnicode {
    let (pairs, _) = pairs.as_bytes().as_chunks::<2>();
    ClassUnicode::new(pairs.iter().map(|&[first, last]| ClassUnicodeRange::new(first.into(), last.into())))
}

/// Looks up a Unicode category or script. `regex_syntax` exposes its tables only through its parser.
fn unicode_class(name: &str) -> Option<ClassUnicode> {
    // `Cs` is the category of the surrogates, which no string contains.
    if name == "Cs" {
        return Some(ClassUnicode::empty());
    }
    if name.starts_with("Is") || !name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_') {
        return None;
    }
    let parse = |property| regex_syntax::parse(&format!(r"\p{{{property}={name}}}")).ok();
    match parse("gc").or_else(|| parse("sc"))?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // The parser turns a class of one character into a literal.
        HirKind::Literal(literal) => {
            let text = str::from_utf8(&literal.0).ok()?;
            Some(ClassUnicode::new(text.chars().map(|char| ClassUnicodeRange::new(char, char))))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_folding_never_leads_out_of_cased_characters() {
        let mut folded = CASED.clone();
        folded.case_fold_simple();
        assert_eq!(folded, *CASED);
    }
}
