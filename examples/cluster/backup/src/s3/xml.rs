//! Reads the XML documents with which S3 responds.

const S3_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Puts a document whose root element is `root` into Amazon's XML namespace, the only one that `rusty_s3` parses.
/// Google Cloud Storage uses another, and some servers none.
pub(super) fn with_s3_namespace(xml: &str, root: &str) -> String {
    let Some((prolog, rest)) = xml.split_once(&format!("<{root}")) else { return xml.to_owned() };
    let Some((attributes, content)) = rest.split_once('>') else { return xml.to_owned() };

    let others: Vec<&str> =
        attributes.split_whitespace().filter(|text| !text.starts_with("xmlns=")).collect();
    format!(r#"{prolog}<{root} xmlns="{S3_NAMESPACE}" {}>{content}"#, others.join(" "))
}

/// Extracts the `<Message>` text from an S3 error document.
pub(super) fn error_message(xml: &str) -> &str {
    xml.split_once("<Message>")
        .and_then(|(_, rest)| rest.split_once("</Message>"))
        .map_or("no message", |(text, _)| text)
}
