//! Regular expressions as Go reads them.

use std::iter::Peekable;
use std::str::Chars;
use std::sync::OnceLock;

use regex::Regex;

/// A pattern, compiled when the first value is compared with it.
#[derive(Debug)]
pub struct Pattern {
    pub(super) text: String,
    compiled: OnceLock<Result<Regex, String>>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceLock::new() }
    }

    fn compiled(&self) -> &Result<Regex, String> {
        self.compiled.get_or_init(|| {
            Regex::new(&translated(&self.text)).map_err(|error| {
                // The last line says what is wrong, those before show where.
                let text = error.to_string();
                text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
            })
        })
    }

    /// Why it is none.
    pub(super) fn error(&self) -> Option<&str> {
        self.compiled().as_ref().err().map(String::as_str)
    }

    /// Whether a text matches; nothing matches what is no pattern.
    pub(super) fn matches(&self, text: &str) -> bool {
        self.compiled().as_ref().is_ok_and(|regex| regex.is_match(text))
    }
}

/// The same pattern for the `regex` crate. In Go the classes `\d`, `\w` and `\s` and the ends of words know ASCII only, within brackets neither
/// `[` nor a doubled `&`, `-` or `~` means anything, and neither does a brace that begins no number of repetitions.
fn translated(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut rest = pattern.chars().peekable();
    let mut is_class = false;
    while let Some(c) = rest.next() {
        match c {
            '\\' => escape(&mut out, &mut rest, is_class),
            '{' if !is_class && !is_repetition(rest.clone()) => out.push_str(r"\{"),
            '[' if !is_class => {
                is_class = true;
                out.push('[');
                out.extend(rest.next_if_eq(&'^'));
                // The first bracket is one of the characters.
                if rest.next_if_eq(&']').is_some() {
                    out.push_str(r"\]");
                }
            }
            '[' if rest.peek() == Some(&':') => {
                out.push('[');
                for c in rest.by_ref() {
                    out.push(c);
                    if c == ']' {
                        break;
                    }
                }
            }
            '[' => out.push_str(r"\["),
            '&' | '~' if is_class => out.extend(['\\', c]),
            '-' if is_class && rest.next_if_eq(&'-').is_some() => out.push_str(r"-\-"),
            ']' => {
                is_class = false;
                out.push(']');
            }
            c => out.push(c),
        }
    }
    out
}

/// Whether `{` is followed by `2}`, `2,}` or `2,5}`.
fn is_repetition(rest: impl Iterator<Item = char>) -> bool {
    // No number is larger than 1000.
    let next: String = rest.take(10).collect();
    let Some((inside, _)) = next.split_once('}') else { return false };
    let (least, most) = inside.split_once(',').unwrap_or((inside, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    !least.is_empty() && is_number(least) && is_number(most)
}

fn escape(out: &mut String, rest: &mut Peekable<Chars<'_>>, is_class: bool) {
    let class = match rest.next() {
        Some('d') => "0-9",
        Some('w') => "0-9A-Za-z_",
        Some('s') => r"\t\n\f\r ",
        // What is none of them stands in brackets of its own, within others too.
        Some('D') => return out.push_str("[^0-9]"),
        Some('W') => return out.push_str("[^0-9A-Za-z_]"),
        Some('S') => return out.push_str(r"[^\t\n\f\r ]"),
        Some('b') if !is_class => return out.push_str(r"(?-u:\b)"),
        other => {
            out.push('\\');
            out.extend(other);
            // The name of a class or the number of a character.
            if matches!(other, Some('p' | 'P' | 'x')) && rest.peek() == Some(&'{') {
                out.extend(rest.by_ref().take_while(|c| *c != '}'));
                out.push('}');
            }
            return;
        }
    };
    if is_class {
        out.push_str(class);
    } else {
        out.extend(["[", class, "]"]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, text, matches) in [
            (r"^\d+$", "12", true),
            (r"^\d+$", "١٢", false),
            (r"^[^[]+$", "a]", true),
            (r"^[[a]+$", "[a", true),
            (r"^[]a]+$", "]a", true),
            (r"^[a&&b]+$", "&a", true),
            (r"^[+--]+$", "+,-", true),
            (r"^[[:alpha:]\d]+$", "a1", true),
            (r"^([-A-Za-z0-9_.]*)?[\w\-]$", "a.b-", true),
            (r"^.+\/.+$", "a/b", true),
            (r"^\W\D\S$", "éé\u{a0}", true),
            (r"^[\W_]+$", "é_", true),
            (r"\bb\b", "éb", true),
            (r"^{{.*}}$", "{{a}}", true),
            (r"^a{,2}$", "a{,2}", true),
            (r"^a{2$", "a{2", true),
            (r"^a{2,}b{1}\p{Greek}{1,2}\x{61}$", "aabαβa", true),
        ] {
            let compiled = Pattern::new(pattern);
            assert_eq!(compiled.error(), None, "{pattern}");
            assert_eq!(compiled.matches(text), matches, "{pattern} {text}");
        }
        assert!(Pattern::new("(").error().is_some_and(|error| error.contains("unclosed group")));
    }
}
