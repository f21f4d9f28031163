//! Prepares text for findings.

/// Formats a count with a regular noun, such as `1 pod` or `2 pods`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    let suffix = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

/// Removes color sequences, control characters, and the characters that reorder text. Each whitespace character
/// becomes a space.
pub(crate) fn printable(text: &str) -> String {
    let mut characters = text.chars().peekable();
    let mut printable = String::new();

    while let Some(character) = characters.next() {
        if character == '\x1b' && characters.peek() == Some(&'[') {
            // Skip the bracket first, since it is itself in the range of the characters that end a sequence.
            characters.next();
            characters.find(|character| ('@'..='~').contains(character));
        } else if character.is_whitespace() {
            printable.push(' ');
        } else if !character.is_control() && !is_bidi_control(character) {
            printable.push(character);
        }
    }
    printable
}

/// Replaces all that follows the first `max_chars` characters with an ellipsis.
pub(super) fn truncated(mut text: String, max_chars: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.replace_range(end.., "…");
    }
    text
}

/// Whether a character has Unicode's `Bidi_Control` property.
fn is_bidi_control(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
