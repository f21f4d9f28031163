//! The minor version of Kubernetes that is served, and its tables. The next one is another folder in `schemas/`, and its number here.

macro_rules! level {
    ($minor:literal) => {
        pub const MINOR: u8 = $minor;
        pub const VERSION: &str = concat!("v1.", $minor, ".0");
        pub(crate) const STRUCTURE: &str = include_str!(concat!("../schemas/v1.", $minor, "/structure.txt"));
        pub(crate) const PROTOBUF: &str = include_str!(concat!("../schemas/v1.", $minor, "/protobuf.txt"));
        pub const DEFAULTS: &str = include_str!(concat!("../schemas/v1.", $minor, "/defaults.txt"));
        pub(crate) const GATES: &str = include_str!(concat!("../schemas/v1.", $minor, "/gates.txt"));
        pub const ROLES: &str = include_str!(concat!("../schemas/v1.", $minor, "/roles.txt"));
        pub(crate) const DESCRIPTIONS: &[u8] =
            include_bytes!(concat!("../schemas/v1.", $minor, "/descriptions.z"));
    };
}

level!(35);
