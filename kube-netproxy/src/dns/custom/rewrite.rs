//! The `rewrite name` directive.

use hickory_proto::rr::Name;
use regex::bytes::{Regex, RegexBuilder};

use super::error::DirectiveError;
use super::parse_name;
use super::syntax::Directive;

/// The size limit of a compiled regular expression, in bytes.
const REGEX_SIZE_LIMIT: usize = 256 * 1024;
const USAGE: &str = "[continue|stop] name [exact|prefix|suffix|substring|regex] FROM TO";

/// A rule that replaces the queried name. The response always carries the original name, as with `answer auto`.
#[derive(Debug)]
pub(super) struct RewriteRule {
    pattern: NamePattern,
    replacement: String,
    /// Whether later rules apply to the result.
    pub(super) continues: bool,
}

/// A pattern for a name in lower case, with its trailing dot.
#[derive(Debug)]
enum NamePattern {
    Exact(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Regex(Regex),
}

impl RewriteRule {
    pub(super) fn parse(directive: &Directive) -> Result<Self, DirectiveError> {
        // The block form is the same words on several lines.
        let mut words = directive.arguments();
        words.extend(directive.block.iter().flat_map(|line| &line.words).map(String::as_str));

        let (continues, rule) = match &words[..] {
            [mode @ ("continue" | "stop"), rule @ ..] => (*mode == "continue", rule),
            rule => (false, rule),
        };
        let ["name", arguments @ ..] = rule else { return Err(DirectiveError::Usage(USAGE)) };

        // The kind of match is optional. Of only two words, the first is FROM, even if it is also a keyword.
        let (kind, arguments) = if let [keyword, rest @ ..] = arguments
            && rest.len() >= 2
            && let Some(kind) = MatchKind::from_keyword(keyword)
        {
            (kind, rest)
        } else {
            (MatchKind::Exact, arguments)
        };
        let [from, to, options @ ..] = arguments else { return Err(DirectiveError::Usage(USAGE)) };
        if !matches!(options, [] | ["answer", "auto"] | ["answer", "name", _, _]) {
            return Err(DirectiveError::UnsupportedAnswer);
        }
        Ok(Self { pattern: NamePattern::parse(kind, from)?, replacement: qualified(to), continues })
    }

    /// Returns `None` if the name does not match, or the result is not a domain name.
    pub(super) fn apply(&self, name: &Name) -> Option<Name> {
        let name = name.to_lowercase().to_ascii();
        let to = &self.replacement;
        let rewritten = match &self.pattern {
            NamePattern::Exact(from) if name == *from => to.clone(),
            NamePattern::Prefix(from) => format!("{to}{}", name.strip_prefix(from)?),
            NamePattern::Suffix(from) => format!("{}{to}", name.strip_suffix(from)?),
            NamePattern::Substring(from) if name.contains(from) => name.replace(from, to),
            NamePattern::Regex(from) => expand_groups(from, &name, to)?,
            NamePattern::Exact(_) | NamePattern::Substring(_) => return None,
        };

        // The replacement ends in a dot, which a captured group may bring too.
        parse_name(&rewritten.replace("..", ".")).ok()
    }
}

/// The keyword that says how a rule's FROM is compared with a name.
#[derive(Clone, Copy)]
enum MatchKind {
    Exact,
    Prefix,
    Suffix,
    Substring,
    Regex,
}

impl MatchKind {
    fn from_keyword(word: &str) -> Option<Self> {
        match word {
            "exact" => Some(Self::Exact),
            "prefix" => Some(Self::Prefix),
            "suffix" => Some(Self::Suffix),
            "substring" => Some(Self::Substring),
            "regex" => Some(Self::Regex),
            _ => None,
        }
    }
}

impl NamePattern {
    fn parse(kind: MatchKind, text: &str) -> Result<Self, DirectiveError> {
        Ok(match kind {
            MatchKind::Exact => Self::Exact(parse_name(text)?.to_ascii()),
            MatchKind::Prefix => Self::Prefix(qualified(text)),
            MatchKind::Suffix => Self::Suffix(qualified(text)),
            MatchKind::Substring => Self::Substring(qualified(text)),
            MatchKind::Regex => {
                Self::Regex(RegexBuilder::new(text).unicode(false).size_limit(REGEX_SIZE_LIMIT).build()?)
            }
        })
    }
}

fn qualified(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.').to_ascii_lowercase())
}

/// Replaces `{1}`, `{2}` and so on in `template` with the groups that `regex` captures in `name`.
fn expand_groups(regex: &Regex, name: &str, template: &str) -> Option<String> {
    let groups = regex.captures(name.as_bytes())?;
    let mut text = template.to_owned();
    for (index, group) in groups.iter().enumerate() {
        let group = String::from_utf8_lossy(group.map_or(&[][..], |group| group.as_bytes()));
        text = text.replace(&format!("{{{index}}}"), &group);
    }
    Some(text)
}
