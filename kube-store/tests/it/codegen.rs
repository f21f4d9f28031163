//! Checks that the committed generated code matches the proto files.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

/// Compiles a proto file without protoc and returns the Rust source for it.
fn generate(proto_file: &str, package: &str) -> String {
    let out = tempfile::tempdir().unwrap();
    let proto = Path::new("proto");
    let descriptors = protox::compile([proto.join(proto_file)], [proto]).unwrap();
    tonic_prost_build::configure()
        .out_dir(out.path())
        .build_transport(false)
        .bytes(".")
        .server_mod_attribute("etcdserverpb", "#[cfg(feature = \"server\")]")
        .compile_fds(descriptors)
        .unwrap();
    std::fs::read_to_string(out.path().join(format!("{package}.rs"))).unwrap()
}

fn check(proto_file: &str, package: &str, dir: &str) {
    check_file(&generate(proto_file, package), &format!("{dir}/{package}.rs"));
}

fn check_file(fresh: &str, file: &str) {
    let checked_in = Path::new(file);
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        std::fs::write(checked_in, fresh).unwrap();
    }
    let committed = std::fs::read_to_string(checked_in).unwrap();
    assert!(fresh == committed, "{file} is stale: run this test with UPDATE_GENERATED=1");
}

/// Converts a name to upper snake case: `HashKVRequest` becomes `HASH_KV_REQUEST`.
fn to_upper_snake_case(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut upper = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let is_lower =
            |at: Option<usize>| at.and_then(|at| letters.get(at)).is_some_and(char::is_ascii_lowercase);
        if at > 0 && letter.is_ascii_uppercase() && (is_lower(at.checked_sub(1)) || is_lower(Some(at + 1))) {
            upper.push('_');
        }
        upper.push(letter.to_ascii_uppercase());
    }
    upper
}

fn field(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Bool => "Bool".to_owned(),
        Kind::Int64 => "Int64".to_owned(),
        Kind::Uint64 => "Uint64".to_owned(),
        Kind::Uint32 => "Uint32".to_owned(),
        Kind::String => "Text".to_owned(),
        Kind::Bytes => "Bytes".to_owned(),
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
            assert!(
                values.values().map(|value| value.number()).eq(0..names.len() as i32),
                "{}",
                values.name()
            );
            format!("Enum(&{names:?})")
        }
        Kind::Message(message) => format!("Message(&{})", to_upper_snake_case(message.name())),
        other => panic!("the gateway does not know {other:?}"),
    };
    let count = if field.is_list() { "many" } else { "one" };
    format!("{count}({}, \"{}\", Kind::{kind})", field.number(), field.name())
}

/// Adds the descriptor of a message and of all messages nested in it.
fn add_message(messages: &mut BTreeMap<String, String>, message: &MessageDescriptor) {
    let name = to_upper_snake_case(message.name());
    if messages.contains_key(&name) {
        return;
    }
    let fields: String = message.fields().map(|each| format!("\n    {},", field(&each))).collect();
    let end = if fields.is_empty() { "" } else { "\n" };
    messages.insert(name, format!("Message(&[{fields}{end}])"));
    for field in message.fields() {
        if let Kind::Message(nested) = field.kind() {
            add_message(messages, &nested);
        }
    }
}

/// Generates the gateway's tables of methods and message descriptors.
fn gateway_tables() -> (String, String) {
    let mut methods = String::new();
    let mut messages = BTreeMap::new();
    let mut all = Vec::new();
    let proto = Path::new("proto");
    let files = ["etcd-v3.proto", "v3lock.proto", "v3election.proto"].map(|file| proto.join(file));
    let pool = DescriptorPool::from_file_descriptor_set(protox::compile(files, [proto]).unwrap()).unwrap();
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let service = method.parent_service();
        let name = format!("{}_{}", to_upper_snake_case(service.name()), to_upper_snake_case(method.name()));
        let [request, response] = [method.input(), method.output()].map(|message| {
            add_message(&mut messages, &message);
            to_upper_snake_case(message.name())
        });
        let streams = match (method.is_client_streaming(), method.is_server_streaming()) {
            (false, false) => "None",
            (false, true) => "Down",
            (true, true) => "Both",
            (true, false) => panic!("the gateway has no stream that only goes up"),
        };
        let path = format!("/{}/{}", service.full_name(), method.name());
        writeln!(methods, "pub(super) static {name}: Method =\n    method(\"{path}\", &m::{request}, &m::{response}, Streams::{streams});")
            .unwrap();
        all.push(format!("&{name}"));
    }

    let methods = format!(
        "//! Generated from the proto files: their methods.\n\n\
         use super::messages as m;\nuse super::schema::{{Method, Streams, method}};\n\n\
         #[cfg(test)]\npub(super) const METHODS: &[&Method] = &[\n    {},\n];\n\n{methods}",
        all.join(",\n    ")
    );
    let messages: String = messages
        .iter()
        .map(|(name, message)| format!("\npub(super) static {name}: Message = {message};\n"))
        .collect();
    let messages = format!(
        "//! Generated from the proto files: the messages that their methods need.\n\n\
         use super::schema::{{Kind, Message, many, one}};\n{messages}"
    );
    (methods, messages)
}

#[test]
fn generated_gateway_descriptors_match_proto_files() {
    let (methods, messages) = gateway_tables();
    check_file(&methods, "src/etcd/server/gateway/methods.rs");
    check_file(&messages, "src/etcd/server/gateway/messages.rs");
}

#[test]
fn generated_code_matches_proto_files() {
    check("etcd-v3.proto", "etcdserverpb", "src/etcd/gen");
    check("v3lock.proto", "v3lockpb", "src/etcd/gen");
    check("v3election.proto", "v3electionpb", "src/etcd/gen");
    check_file(&generate("peer.proto", "kubestore.peer"), "src/raft/peer/gen/messages.rs");
}
