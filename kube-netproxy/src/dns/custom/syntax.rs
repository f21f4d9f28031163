//! The syntax of a Corefile: lines of words, each with an optional block in braces.

use std::mem::take;

const MAX_DEPTH: usize = 8;

/// A line of a Corefile, with the lines of its block.
#[derive(Debug, Default)]
pub(super) struct Directive {
    pub(super) line: usize,
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Directive>,
}

#[derive(Debug)]
pub(super) struct SyntaxError {
    pub(super) line: usize,
    pub(super) kind: SyntaxErrorKind,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SyntaxErrorKind {
    #[error("it is not UTF-8 text")]
    NotText,
    /// A block follows no directive, or is nested too deeply.
    #[error("unexpected {{")]
    UnexpectedOpeningBrace,
    #[error("unexpected }}")]
    UnexpectedClosingBrace,
    #[error("this {{ is not closed")]
    UnclosedBlock,
}

impl Directive {
    pub(super) fn name(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(super) fn arguments(&self) -> Vec<&str> {
        self.words.iter().skip(1).map(String::as_str).collect()
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Directive>, SyntaxError> {
    // A ConfigMap that was created from files has their byte order marks.
    let Ok(text) = kube_shared_base::text::decode(text) else {
        return Err(SyntaxError { line: 1, kind: SyntaxErrorKind::NotText });
    };

    let mut parent = Directive::default();
    let mut ancestors = Vec::new();
    for (line, content) in (1..).zip(text.lines()) {
        let mut words = Vec::new();
        for word in split_words(content) {
            if word != "{" && word != "}" {
                words.push(word);
                continue;
            }

            // A brace ends the directive before it, like the end of a line.
            push_directive(&mut parent, line, take(&mut words));
            if word == "}" {
                let Some(outer) = ancestors.pop() else {
                    return Err(SyntaxError { line, kind: SyntaxErrorKind::UnexpectedClosingBrace });
                };
                let closed = std::mem::replace(&mut parent, outer);
                parent.block.push(closed);
            } else if ancestors.len() < MAX_DEPTH
                && let Some(opened) = parent.block.pop()
            {
                // The last directive is the parent until its block is closed.
                ancestors.push(std::mem::replace(&mut parent, opened));
            } else {
                return Err(SyntaxError { line, kind: SyntaxErrorKind::UnexpectedOpeningBrace });
            }
        }
        push_directive(&mut parent, line, words);
    }

    if !ancestors.is_empty() {
        return Err(SyntaxError { line: parent.line, kind: SyntaxErrorKind::UnclosedBlock });
    }
    Ok(parent.block)
}

fn push_directive(parent: &mut Directive, line: usize, words: Vec<String>) {
    if !words.is_empty() {
        parent.block.push(Directive { line, words, block: Vec::new() });
    }
}

/// Splits a line at white space outside double quotes, up to a comment.
fn split_words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    for character in line.chars() {
        match character {
            '"' => is_quoted = !is_quoted,
            '#' if !is_quoted => break,
            _ if character.is_whitespace() && !is_quoted => words.push(take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corefile_loses_byte_order_marks_and_refuses_nul() {
        let directives = parse("\u{feff}log\n\u{feff}errors\n").unwrap();
        let names: Vec<_> = directives.iter().map(Directive::name).collect();
        assert_eq!(names, ["log", "errors"]);

        parse("l\0o\0g\0").unwrap_err();
    }
}
