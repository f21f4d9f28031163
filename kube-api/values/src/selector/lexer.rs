//! Tokenizes label selectors.

/// One token of a label selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SelectorToken {
    End,
    /// A key, a value, or one of the words `in` and `notin`.
    Identifier(String),
    Symbol(&'static str),
    /// Invalid input, with the text for the error message.
    Invalid(String),
}

impl SelectorToken {
    /// Returns the token's text as shown in error messages.
    pub(super) fn literal(&self) -> &str {
        match self {
            Self::End => "",
            Self::Identifier(text) | Self::Invalid(text) => text,
            Self::Symbol(text) => text,
        }
    }
}

/// The operators and punctuation. A symbol comes before any that is its prefix.
const SYMBOLS: [&str; 9] = ["==", "!=", "=", "!", "(", ")", ",", ">", "<"];
const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// Splits a selector into tokens, of which the last is [`SelectorToken::End`].
pub(super) fn tokenize(mut text: &str) -> Vec<SelectorToken> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start_matches(WHITESPACE);
        if text.is_empty() {
            tokens.push(SelectorToken::End);
            return tokens;
        }

        let (token, rest) = split_token(text);
        tokens.push(token);
        text = rest;
    }
}

/// Returns the token with which `text` starts, and the text after it.
fn split_token(text: &str) -> (SelectorToken, &str) {
    for symbol in SYMBOLS {
        if let Some(rest) = text.strip_prefix(symbol) {
            return (SelectorToken::Symbol(symbol), rest);
        }
    }
    if let Some(rest) = text.strip_prefix('\0') {
        return (SelectorToken::Invalid("error expected: keyword found ''".to_owned()), rest);
    }

    let (word, rest) = text.split_at(text.find(ends_identifier).unwrap_or(text.len()));
    (SelectorToken::Identifier(word.to_owned()), rest)
}

fn ends_identifier(char: char) -> bool {
    matches!(char, '=' | '!' | '(' | ')' | ',' | '>' | '<' | '\0') || WHITESPACE.contains(&char)
}
