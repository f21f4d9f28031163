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

const SYMBOLS: [&str; 9] = ["==", "!=", "=", "!", "(", ")", ",", ">", "<"];
const SPECIAL: &str = "=!(),><";

pub(super) fn tokenize(mut text: &str) -> Vec<SelectorToken> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start_matches([' ', '\t', '\r', '\n']);
        if text.is_empty() {
            tokens.push(SelectorToken::End);
            return tokens;
        }
        let symbol = SYMBOLS.iter().find(|s| text.starts_with(**s));
        let length = match symbol {
            Some(symbol) => {
                tokens.push(SelectorToken::Symbol(symbol));
                symbol.len()
            }
            None => {
                let stop = |c: char| SPECIAL.contains(c) || matches!(c, ' ' | '\t' | '\r' | '\n' | '\0');
                let end = text.find(stop).unwrap_or(text.len());
                match text.get(..end).filter(|word| !word.is_empty()) {
                    Some(word) => tokens.push(SelectorToken::Identifier(word.to_owned())),
                    None => {
                        tokens.push(SelectorToken::Invalid("error expected: keyword found ''".to_owned()))
                    }
                }
                end.max(1)
            }
        };
        text = text.get(length..).unwrap_or_default();
    }
}
