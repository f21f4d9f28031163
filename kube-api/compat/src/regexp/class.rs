//! Character classes.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::Error;
use super::cursor::Cursor;

const BAD_RANGE: &str = "invalid character class range";

/// Each class is pairs of a first and a last character.
const POSIX: [(&str, &str); 14] = [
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
const PERL: [(char, &str); 3] = [('d', "09"), ('s', "\t\n\x0c\r  "), ('w', "09AZaz__")];

/// Whether `(?i)` is in effect.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Case {
    #[default]
    Exact,
    Folded,
}

impl Case {
    /// Case is folded before a class is negated.
    fn apply(self, mut class: ClassUnicode, negated: bool) -> ClassUnicode {
        if self == Self::Folded {
            class.case_fold_simple();
        }
        if negated {
            class.negate();
        }
        class
    }

    /// The characters from one to another. No text has surrogates.
    pub(super) fn range(self, first: u32, last: u32) -> ClassUnicode {
        let (first, last) =
            (char::from_u32(first).unwrap_or('\u{e000}'), char::from_u32(last).unwrap_or('\u{d7ff}'));
        self.apply(ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last))), false)
    }
}

impl Cursor<'_> {
    /// A class in brackets, the opening one of which is next.
    pub(super) fn brackets(&mut self, case: Case) -> Result<ClassUnicode, Error> {
        let whole = self.rest;
        self.skip("[");
        let (negated, mut ranges) = (self.skip("^"), Vec::new());
        loop {
            if self.rest.is_empty() {
                return Err(Error::new("missing closing ]", whole));
            }
            ranges.extend(self.item(case)?.iter().copied());
            if ranges.len() > 1 << 16 {
                ranges = ClassUnicode::new(ranges).ranges().to_vec();
            }
            if self.skip("]") {
                return Ok(Case::Exact.apply(ClassUnicode::new(ranges), negated));
            }
        }
    }

    fn item(&mut self, case: Case) -> Result<ClassUnicode, Error> {
        if let Some(class) = self.posix(case).or_else(|| self.escaped_class(case)) {
            return class;
        }
        let start = *self;
        let first = self.literal()?;
        let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.skip("-");
        let last = if is_range { self.literal()? } else { first };
        if last < first { Err(self.error(BAD_RANGE, start)) } else { Ok(case.range(first, last)) }
    }

    fn posix(&mut self, case: Case) -> Option<Result<ClassUnicode, Error>> {
        let (start, mut ahead) = (*self, *self);
        let name = ahead.skip("[:").then(|| ahead.until(":]"))??;
        *self = ahead;
        let (negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
        let class = POSIX.iter().find(|(known, _)| *known == name).map(|(_, ranges)| ascii(ranges));
        Some(class.map(|class| case.apply(class, negated)).ok_or_else(|| self.error(BAD_RANGE, start)))
    }

    /// `\d`, `\p{Greek}` and their like, if one is next.
    pub(super) fn escaped_class(&mut self, case: Case) -> Option<Result<ClassUnicode, Error>> {
        let (start, mut ahead) = (*self, *self);
        let letter = ahead.skip("\\").then(|| ahead.next())??;
        let (negated, letter) = (letter.is_ascii_uppercase(), letter.to_ascii_lowercase());
        let found = match letter {
            'p' => ahead.property().map(|(class, inverted)| (class, negated != inverted)),
            _ => Some((ascii(PERL.iter().find(|(known, _)| *known == letter)?.1), negated)),
        };
        *self = ahead;
        Some(
            found
                .map(|(class, negated)| case.apply(class, negated))
                .ok_or_else(|| self.error(BAD_RANGE, start)),
        )
    }

    /// The class of a Unicode category or script, and whether a `^` inverts it.
    fn property(&mut self) -> Option<(ClassUnicode, bool)> {
        let start = *self;
        if self.next()? != '{' {
            return Some((unicode(self.since(start))?, false));
        }
        let inverted = self.skip("^");
        let Some(name) = self.until("}") else {
            self.rest = "";
            return None;
        };
        Some((unicode(name)?, inverted))
    }
}

fn ascii(pairs: &str) -> ClassUnicode {
    let pairs = pairs.as_bytes().as_chunks().0.iter();
    ClassUnicode::new(pairs.map(|[first, last]| ClassUnicodeRange::new((*first).into(), (*last).into())))
}

/// `regex_syntax` offers its tables only through its parser.
fn unicode(name: &str) -> Option<ClassUnicode> {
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
