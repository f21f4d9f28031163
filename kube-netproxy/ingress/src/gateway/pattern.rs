//! Regular expressions of rules, in the syntax of Go and RE2 as other Gateways take them.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_compat::regexp;

use super::filter::Unsupported;

/// How rules name this way to compare.
pub(super) const REGULAR: &str = "RegularExpression";
/// Characters and operators with all repetitions written out, which take about 100 bytes each. No text makes one slower than linear.
const SIZE: usize = 2_500;

/// Shared, so that its automaton is built once.
pub(super) type Regex = Arc<regexp::Regex>;

/// Gives the expression that a text stands for.
pub(super) type Compile<'a> = &'a dyn Fn(&str) -> Result<Regex, Unsupported>;

/// Expressions that are in use, since rules are worked out anew at every change.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    used: HashMap<String, Regex>,
    before: HashMap<String, Regex>,
}

impl Patterns {
    /// Begins anew: what is not asked for until the next time is forgotten then.
    pub(crate) fn turn(&mut self) {
        self.before = std::mem::take(&mut self.used);
    }

    /// An expression that is compared with whole values.
    pub(crate) fn get(&mut self, text: &str) -> Result<Regex, Unsupported> {
        if let Some(known) = self.used.get(text) {
            return Ok(known.clone());
        }
        let made = self.before.remove(text).map_or_else(|| compile(text), Ok)?;
        self.used.insert(text.to_owned(), made.clone());
        Ok(made)
    }
}

fn compile(text: &str) -> Result<Regex, Unsupported> {
    let build = |text: &str| match regexp::Regex::new(text) {
        Ok(regex) if regex.size() <= SIZE => Ok(Arc::new(regex)),
        Ok(_) => Err("invalid or unsupported regular expression: it is too large".to_owned()),
        Err(error) => Err(format!("invalid or unsupported regular expression: {error}")),
    };
    // Alone first: a parenthesis too many would end the group around it.
    build(text)?;
    build(&format!("^(?:{text})$"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_values_are_compared_within_bounds() {
        let mut patterns = Patterns::default();
        for (text, value, matches) in [
            ("a|b+", "bb", true),
            ("a|b+", "ab", false),
            ("a.*", "xa", false),
            ("", "", true),
            (r"[\w-.]+", "a-.", true),
            (r"\d", "٣", false),
        ] {
            assert_eq!(patterns.get(text).unwrap().is_match(value), matches, "{text} {value}");
        }
        for wrong in ["(", "a)|(?:b", "(?:a{1000}){1000}"] {
            assert!(patterns.get(wrong).is_err(), "{wrong}");
        }
        patterns.turn();
        patterns.get("a.*").unwrap();
        patterns.turn();
        assert_eq!(patterns.before.len(), 1, "the others are forgotten");
    }
}
