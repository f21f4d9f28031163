//! Expands `$(NAME)` references in commands, arguments and environment values.

use super::byte_budget::ByteBudget;
use crate::Result;

/// Replaces each `$(NAME)` that `lookup` resolves. Unresolved references are kept, and `$$` becomes a literal `$`.
/// Fails if the result exceeds `budget`.
pub(crate) fn expand<'a>(
    text: &'a str,
    budget: &mut ByteBudget,
    mut lookup: impl FnMut(&str) -> Option<&'a str>,
) -> Result<String> {
    let mut out = String::with_capacity(text.len());

    // No reference can start in the text after the last `)`. Searching again for each `$(` that is never closed
    // would take quadratic time.
    let unclosed_len = text.rfind(')').map_or(text.len(), |at| text.len() - at - 1);

    let mut rest = text;
    while let Some(at) = rest.find('$') {
        append(&mut out, &rest[..at], budget)?;

        let after_dollar = &rest[at + 1..];
        let has_closing_paren = after_dollar.len() > unclosed_len;
        if let Some(tail) = after_dollar.strip_prefix('$') {
            append(&mut out, "$", budget)?;
            rest = tail;
        } else if has_closing_paren
            && let Some(after_paren) = after_dollar.strip_prefix('(')
            && let Some((name, tail)) = after_paren.split_once(')')
        {
            let reference = &rest[at..rest.len() - tail.len()];
            append(&mut out, lookup(name).unwrap_or(reference), budget)?;
            rest = tail;
        } else {
            append(&mut out, "$", budget)?;
            rest = after_dollar;
        }
    }
    append(&mut out, rest, budget)?;
    Ok(out)
}

/// Appends `part` to `out`, if it fits the budget.
fn append(out: &mut String, part: &str, budget: &mut ByteBudget) -> Result<()> {
    budget.take(part.len())?;
    out.push_str(part);
    Ok(())
}
