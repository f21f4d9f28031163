//! Parses regex character classes.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::Error;
use super::cursor::PatternCursor;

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

impl CaseSensitivity {
    /// Applies case folding and then negation to a class, in that order.
    fn apply(self, mut class: ClassUnicode, negated: bool) -> ClassUnicode {
        if self == Self::Insensitive {
            class.case_fold_simple();
        }
        if negated {
            class.negate();
        }
        class
    }

    /// Returns the class of the code points from `first` to `last`. Surrogates are excluded, because no
    /// string contains them.
    pub(super) fn range(self, first: u32, last: u32) -> ClassUnicode {
        let (first, last) =
            (char::from_u32(first).unwrap_or('\u{e000}'), char::from_u32(last).unwrap_or('\u{d7ff}'));
        self.apply(ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last))), false)
    }
}

impl PatternCursor<'_> {
    /// Parses a bracketed class, starting at its `[`.
    pub(super) fn parse_bracketed_class(&mut self, case: CaseSensitivity) -> Result<ClassUnicode, Error> {
        let whole = self.rest;
        self.eat("[");
        let (negated, mut ranges) = (self.eat("^"), Vec::new());
        loop {
            if self.rest.is_empty() {
                return Err(Error::new("missing closing ]", whole));
            }
            ranges.extend(self.parse_class_item(case)?.iter().copied());
            if ranges.len() > 1 << 16 {
                ranges = ClassUnicode::new(ranges).ranges().to_vec();
            }
            if self.eat("]") {
                return Ok(CaseSensitivity::Sensitive.apply(ClassUnicode::new(ranges), negated));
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
        if last < first { Err(self.error(BAD_RANGE, start)) } else { Ok(case.range(first, last)) }
    }

    fn parse_posix_class(&mut self, case: CaseSensitivity) -> Option<Result<ClassUnicode, Error>> {
        let (start, mut ahead) = (*self, *self);
        let name = ahead.eat("[:").then(|| ahead.take_until(":]"))??;
        *self = ahead;
        let (negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
        let class = POSIX_CLASSES
            .iter()
            .find(|(candidate, _)| *candidate == name)
            .map(|(_, ranges)| ascii_class(ranges));
        Some(class.map(|class| case.apply(class, negated)).ok_or_else(|| self.error(BAD_RANGE, start)))
    }

    /// Parses a Perl or Unicode class such as `\d` or `\p{Greek}`, if one is next.
    pub(super) fn parse_escaped_class(
        &mut self,
        case: CaseSensitivity,
    ) -> Option<Result<ClassUnicode, Error>> {
        let (start, mut ahead) = (*self, *self);
        let letter = ahead.eat("\\").then(|| ahead.next())??;
        let (negated, letter) = (letter.is_ascii_uppercase(), letter.to_ascii_lowercase());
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
                .map(|(class, negated)| case.apply(class, negated))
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
