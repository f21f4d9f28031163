//! Descriptor types for transcoding between JSON and protobuf. etcd's descriptors are in `methods.rs` and
//! `messages.rs`.

/// A protobuf message descriptor: its fields in JSON output order.
pub(super) struct Message(pub(super) &'static [FieldDescriptor]);

pub(super) struct FieldDescriptor {
    pub(super) number: u32,
    /// The field's name in the proto file, which JSON output also uses.
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// Whether the field is repeated.
    pub(super) repeated: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool,
    Int64,
    Uint64,
    Uint32,
    Text,
    Bytes,
    /// An enum, with the names of its values starting at 0.
    Enum(&'static [&'static str]),
    Message(&'static Message),
}

pub(super) const fn one(number: u32, name: &'static str, kind: Kind) -> FieldDescriptor {
    FieldDescriptor { number, name, kind, repeated: false }
}

pub(super) const fn many(number: u32, name: &'static str, kind: Kind) -> FieldDescriptor {
    FieldDescriptor { number, name, kind, repeated: true }
}

/// A gRPC method descriptor.
pub(super) struct Method {
    pub(super) path: &'static str,
    pub(super) request: &'static Message,
    pub(super) response: &'static Message,
    pub(super) streams: Streams,
}

/// The directions in which a gRPC method streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Streams {
    None,
    /// Server streaming: only the responses are a stream.
    Down,
    Both,
}

pub(super) const fn method(
    path: &'static str,
    request: &'static Message,
    response: &'static Message,
    streams: Streams,
) -> Method {
    Method { path, request, response, streams }
}

impl Message {
    /// Looks up a field by its proto name or its camelCase name.
    pub(super) fn field(&self, name: &str) -> Option<&'static FieldDescriptor> {
        self.0.iter().find(|field| field.name == name || camel_case(field.name).eq(name.chars()))
    }
}

/// Converts a `snake_case` name to camelCase.
fn camel_case(name: &str) -> impl Iterator<Item = char> {
    let mut after_underscore = false;
    name.chars().filter_map(move |letter| {
        let capitalize = std::mem::replace(&mut after_underscore, letter == '_');
        match letter {
            '_' => None,
            _ if capitalize => Some(letter.to_ascii_uppercase()),
            _ => Some(letter),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_is_found_by_proto_or_camel_case_name() {
        static FIELDS: Message = Message(&[
            one(1, "min_mod_revision", Kind::Int64),
            one(2, "ID", Kind::Int64),
            one(3, "peerURLs", Kind::Text),
        ]);
        for (name, number) in [
            ("min_mod_revision", Some(1)),
            ("minModRevision", Some(1)),
            ("minmodrevision", None),
            ("min_modRevision", None),
            ("ID", Some(2)),
            ("id", None),
            ("peerURLs", Some(3)),
            ("", None),
        ] {
            assert_eq!(FIELDS.field(name).map(|field| field.number), number, "{name}");
        }
    }
}
