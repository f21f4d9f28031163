//! Formats a log event as text or JSON.

use std::fmt;

use kube_shared_base::{error_chain, plain_message};
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;

const MESSAGE: &str = "message";
/// The keys that every JSON line has. A field of the same name gets a trailing underscore.
const JSON_KEYS: [&str; 4] = ["ts", "level", "target", "msg"];

#[derive(Clone, Copy)]
pub(crate) struct LineFormat {
    pub(crate) is_json: bool,
    /// Whether a text line starts with the time.
    pub(crate) has_time: bool,
}

impl LineFormat {
    pub(crate) fn layer<S, W>(self, writer: W, has_colours: bool) -> impl Layer<S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
        W: for<'a> MakeWriter<'a> + 'static,
    {
        let layer = tracing_subscriber::fmt::layer::<S>().with_ansi(has_colours).log_internal_errors(false);
        layer.with_writer(writer).fmt_fields(TextFields).event_format(self)
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, TextFields> for LineFormat {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, TextFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let text = tracing_subscriber::fmt::format();
        if self.is_json {
            write_json(&mut writer, event)
        } else if self.has_time {
            text.format_event(context, writer, event)
        } else {
            text.without_time().format_event(context, writer, event)
        }
    }
}

fn write_json(writer: &mut Writer<'_>, event: &Event<'_>) -> fmt::Result {
    let mut fields = Fields::default();
    let metadata = event.metadata();
    event.record(&mut fields);
    let now = jiff::Timestamp::now();
    let level = metadata.level().as_str().to_lowercase();
    let target = Value::from(metadata.target());
    let message = Value::from(fields.message);
    write!(writer, r#"{{"ts":"{now:.6}","level":"{level}","target":{target},"msg":{message}"#)?;
    for (name, value) in fields.others {
        let suffix = if JSON_KEYS.contains(&name) { "_" } else { "" };
        write!(writer, ",{}:{value}", Value::from(format!("{name}{suffix}")))?;
    }
    writeln!(writer, "}}")
}

/// Writes the message, and then `name=value` for each field. Values are quoted where needed.
struct TextFields;

impl<'w> FormatFields<'w> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, recorded: R) -> fmt::Result {
        let mut fields = Fields::default();
        recorded.record(&mut fields);

        // A message may quote a user's text, which must not control the terminal or start a line of its own.
        for char in fields.message.chars() {
            if char.is_control() {
                write!(writer, "{}", char.escape_default())?;
            } else {
                writer.write_char(char)?;
            }
        }

        for (name, value) in &fields.others {
            match value.as_str() {
                Some(word) if is_word(word) => write!(writer, " {name}={word}")?,
                Some(text) => write!(writer, " {name}={text:?}")?,
                None => write!(writer, " {name}={value}")?,
            }
        }
        Ok(())
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_ascii_graphic() && char != '"')
}

/// The fields of an event, with errors shown as in every other output.
#[derive(Default)]
struct Fields {
    message: String,
    others: Vec<(&'static str, Value)>,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match (field.name(), plain_message(value).into_owned()) {
            (MESSAGE, text) => self.message = text,
            (name, text) => self.others.push((name, text.into())),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.record_str(field, &error_chain(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.push((field.name(), value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.push((field.name(), value.into()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.push((field.name(), value.into()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn logged(is_json: bool) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = LineFormat { is_json, has_time: false }.layer(file.reopen().unwrap(), false);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let error = kube::Error::Service(kube::Error::Service("no answer".into()).into());
            tracing::warn!(target: "t", %error, count = 3, level = "x", "a \"b\"\n\x1b");
        });
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn text_log_has_one_line_per_event_and_plain_errors() {
        assert_eq!(logged(false), " WARN t: a \"b\"\\n\\u{1b} error=\"no answer\" count=3 level=x\n");
    }

    #[test]
    fn json_log_keeps_field_types_and_its_own_keys() {
        let mut line: Value = serde_json::from_str(&logged(true)).unwrap();
        line["ts"].take().as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
        let expected = json!({"ts": null, "level": "warn", "target": "t", "msg": "a \"b\"\n\x1b",
            "error": "no answer", "count": 3, "level_": "x"});
        assert_eq!(line, expected);
    }
}
