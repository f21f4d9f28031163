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
    /// Applies case folding and then negation to a class, in that order, and counts the work.
    fn finish_class(
        &mut self,
        case: CaseSensitivity,
        mut class: ClassUnicode,
        negated: bool,
    ) -> ClassUnicode {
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
        if negated {
            class.negate();
        }
        class
    }

    /// Returns the class of the code points from `first` to `last`. Surrogates are excluded, because no
    /// string contains them.
    pub(super) fn range(&mut self, case: CaseSensitivity, first: u32, last: u32) -> ClassUnicode {
        let first = char::from_u32(first).unwrap_or('\u{e000}');
        let last = char::from_u32(last).unwrap_or('\u{d7ff}');
        self.finish_class(
            case,
            ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last))),
            false,
        )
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
            if self.eat("]") {
                return Ok(self.finish_class(CaseSensitivity::Sensitive, ClassUnicode::new(ranges), negated));
            }
        }
    }

    fn parse_class_item(&mut self, case: CaseSensitivity) -> Result<ClassUnicode, Error> {
        if let Some(class) = self.parse_posix_class(case).or_else(|| self.parse_escaped_class(case)) {
            return class;
        }
        let start = *self;
        let first = self.parse_literal()?;
        let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.eat("-");
        let last = if is_range { self.parse_literal()? } else { first };
        if last < first { Err(self.error(BAD_RANGE, start)) } else { Ok(self.range(case, first, last)) }
    }

    fn parse_posix_class(&mut self, case: CaseSensitivity) -> Option<Result<ClassUnicode, Error>> {
        let start = *self;
        let inside = self.rest.strip_prefix("[:")?;
        let (name, _) = inside[..inside.floor_char_boundary(MAX_POSIX_CLASS_BYTES)].split_once(":]")?;
        self.rest = &inside[name.len() + ":]".len()..];

        let (negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
        let class = POSIX_CLASSES
            .iter()
            .find(|(candidate, _)| *candidate == name)
            .map(|(_, ranges)| ascii_class(ranges));
        Some(
            class
                .map(|class| self.finish_class(case, class, negated))
                .ok_or_else(|| self.error(BAD_RANGE, start)),
        )
    }

    /// Parses a Perl or Unicode class such as `\d` or `\p{Greek}`, if one is next.
    pub(super) fn parse_escaped_class(
        &mut self,
        case: CaseSensitivity,
    ) -> Option<Result<ClassUnicode, Error>> {
        let start = *self;
        let mut ahead = *self;
        let letter = ahead.eat("\\").then(|| ahead.next())??;
        let negated = letter.is_ascii_uppercase();
        let letter = letter.to_ascii_lowercase();
        let found = match letter {
            'p' => ahead.parse_unicode_property().map(|(class, inverted)| (class, negated != inverted)),
            _ => Some((
                ascii_class(PERL_CLASSES.iter().find(|(candidate, _)| *candidate == letter)?.1),
                negated,
            )),
        };
        *self = ahead;
        Some(
            found
                .map(|(class, negated)| self.finish_class(case, class, negated))
                .ok_or_else(|| self.error(BAD_RANGE, start)),
        )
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
    let pairs = pairs.as_bytes().as_chunks().0.iter();
    ClassUnicode::new(pairs.map(|[first, last]| ClassUnicodeRange::new((*first).into(), (*last).into())))
}

/// Looks up a Unicode category or script. `regex_syntax` exposes its tables only through its parser.
fn unicode_class(name: &str) -> Option<ClassUnicode> {
    if name == "Cs" {
        return Some(ClassUnicode::empty());
    }
    if name.starts_with("Is") || !name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_') {
        return None;
    }
    let parse = |property| regex_syntax::parse(&format!(r"\p{{{property}={name}}}")).ok();
    match parse("gc").or_else(|| parse("sc"))?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Literal(one) => Some(ClassUnicode::new(
            str::from_utf8(&one.0).ok()?.chars().map(|one| ClassUnicodeRange::new(one, one)),
        )),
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
