use std::path::PathBuf;
use std::time::Duration;

use kube_store::AutoCompaction;

use super::settings::{CompactionMode, EtcdSettings, InitialClusterState};
use super::tokens::JwtFlags;
use super::*;

/// The message of an error, and whether the usage text follows it.
#[derive(Debug, PartialEq)]
enum Report {
    Usage(String),
    Value(String),
}

fn env_var_name(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

fn run(args: &[&str], env: &[(&str, &str)]) -> Result<EtcdCliAction, FlagError> {
    let args = args.iter().map(|arg| (*arg).to_owned());
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    read(EtcdSettings::default(), args, env)
}

fn parse_ok(args: &[&str], env: &[(&str, &str)]) -> ParsedSettings {
    match run(args, env) {
        Ok(EtcdCliAction::Serve(read)) => *read,
        other => panic!("{args:?} {env:?}: {other:?}"),
    }
}

fn settings(args: &[&str]) -> EtcdSettings {
    parse_ok(args, &[]).settings
}

fn parse_err(args: &[&str], env: &[(&str, &str)]) -> Report {
    match run(args, env) {
        Err(error) if error.is_usage_error() => Report::Usage(error.to_string()),
        Err(error) => Report::Value(error.to_string()),
        other => panic!("{args:?} {env:?}: {other:?}"),
    }
}

/// Parses a config file with the given contents.
fn from_file(text: &str) -> ParsedSettings {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    parse_ok(&["--config-file", file.path().to_str().unwrap()], &[])
}

type SettingsMutator = fn(&mut EtcdSettings);

/// Every flag that changes a setting, with a sample value and the expected change.
const SETTING_CASES: &[(&str, &str, SettingsMutator)] = &[
    ("name", "a", |s| s.name = "a".into()),
    ("data-dir", "/d", |s| s.data_dir = "/d".into()),
    ("listen-client-urls", "http://127.0.0.1:1,http://[::1]:2", |s| {
        s.listen_client_urls = vec!["http://127.0.0.1:1".into(), "http://[::1]:2".into()];
    }),
    ("advertise-client-urls", "http://a:1", |s| s.advertise_client_urls = vec!["http://a:1".into()]),
    ("listen-peer-urls", "http://127.0.0.1:1", |s| s.listen_peer_urls = vec!["http://127.0.0.1:1".into()]),
    ("listen-metrics-urls", "http://127.0.0.1:1", |s| {
        s.listen_metrics_urls = vec!["http://127.0.0.1:1".into()]
    }),
    ("listen-client-http-urls", "http://127.0.0.1:1", |s| {
        s.listen_metrics_urls = vec!["http://127.0.0.1:1".into()];
    }),
    ("initial-advertise-peer-urls", "http://a:1", |s| {
        s.initial_advertise_peer_urls = vec!["http://a:1".into()]
    }),
    ("initial-cluster", "default=http://localhost:2380,b=http://b:1", |s| {
        s.initial_cluster = vec!["default=http://localhost:2380".into(), "b=http://b:1".into()];
    }),
    ("initial-cluster-state", "existing", |s| s.initial_cluster_state = InitialClusterState::Existing),
    ("initial-cluster-token", "t", |s| s.initial_cluster_token = "t".into()),
    ("snapshot-count", "10000", |s| s.snapshot_count = 10_000),
    ("heartbeat-interval", "150", |s| s.heartbeat_interval = 150),
    ("election-timeout", "2000", |s| s.election_timeout = 2000),
    ("auto-compaction-mode", "revision", |s| s.auto_compaction_mode = CompactionMode::Revision),
    ("auto-compaction-retention", "5m", |s| s.auto_compaction_retention = "5m".into()),
    ("quota-backend-bytes", "100", |s| s.quota_backend_bytes = 100),
    ("quota-reserve-bytes", "50", |s| s.quota_reserve_bytes = 50),
    ("quota-reserve-prefixes", "/a/", |s| s.quota_reserve_prefixes = vec!["/a/".into()]),
    ("max-request-bytes", "10", |s| s.max_request_bytes = 10),
    ("max-txn-ops", "5", |s| s.max_txn_ops = 5),
    ("engine", "memory", |s| s.engine = StorageEngineKind::Memory),
    ("self-signed-cert-validity", "3", |s| s.self_signed_cert_years = 3),
    ("auto-tls", "true", |s| s.client_tls.auto_tls = true),
    ("peer-auto-tls", "true", |s| s.peer_tls.auto_tls = true),
    ("bcrypt-cost", "4", |s| s.bcrypt_cost = 4),
    ("auth-token-ttl", "7", |s| s.auth_token_ttl = 7),
    ("auth-token", "jwt,sign-method=ES256,pub-key=p,priv-key=k,ttl=7s,key=k", |s| {
        s.json_web_tokens = Some(JwtFlags {
            method: "ES256".into(),
            public_key: Some("p".into()),
            private_key: Some("k".into()),
            ttl: Duration::from_secs(7),
            unknown: vec!["key".into()],
        });
    }),
    ("experimental-watch-progress-notify-interval", "5s", |s| {
        s.watch_progress_notify_interval = Duration::from_secs(5);
    }),
    ("experimental-warning-apply-duration", "1s", |s| s.warning_apply_duration = Duration::from_secs(1)),
    ("grpc-keepalive-interval", "0s", |s| s.grpc_keepalive_interval = Duration::ZERO),
    ("grpc-keepalive-timeout", "1m", |s| s.grpc_keepalive_timeout = Duration::from_secs(60)),
    ("force-new-cluster", "true", |s| s.force_new_cluster = true),
    ("socket-reuse-port", "true", |s| s.socket_reuse_port = true),
    ("experimental-enable-lease-checkpoint", "true", |s| s.lease_checkpoints = true),
    ("metrics", "extensive", |s| s.extensive_metrics = true),
    ("enable-grpc-gateway", "false", |s| s.json_gateway = false),
    ("log-level", "panic", |s| s.log_level = Some("error")),
    ("debug", "true", |s| s.log_level = Some("debug")),
    ("log-format", "json", |s| s.log_format = Some(crate::output::logging::LogFormat::Json)),
    ("log-outputs", "/l", |s| s.log_outputs = vec!["/l".into()]),
    ("logger", "zap", |_| {}),
    ("tls-min-version", "TLS1.3", |s| s.tls.set_min_version("TLS1.3").unwrap()),
    ("tls-max-version", "TLS1.3", |s| s.tls.set_max_version("TLS1.3").unwrap()),
    ("cipher-suites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", |s| {
        s.tls.set_suites(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".into()]).unwrap();
    }),
];

type TlsFlagsMutator = fn(&mut super::settings::TlsFlags);

/// The TLS flags, each with its config file key, a sample value and the expected change. They depend on each
/// other, so they are set together.
const TLS_CASES: &[(&str, &str, &str, TlsFlagsMutator)] = &[
    ("cert-file", "cert-file", "c", |t| t.certificate = Some("c".into())),
    ("key-file", "key-file", "k", |t| t.key = Some("k".into())),
    ("client-cert-file", "client-cert-file", "cc", |t| t.client_certificate = Some("cc".into())),
    ("client-key-file", "client-key-file", "ck", |t| t.client_key = Some("ck".into())),
    ("trusted-ca-file", "trusted-ca-file", "ca", |t| t.trusted_ca = Some("ca".into())),
    ("client-cert-auth", "client-cert-auth", "true", |t| t.client_cert_auth = true),
    ("client-crl-file", "crl-file", "crl", |t| t.crl = Some("crl".into())),
    ("client-cert-allowed-hostname", "allowed-hostname", "h", |t| t.allowed_hosts = vec!["h".into()]),
];

#[test]
fn flag_env_var_and_config_key_are_equivalent() {
    for (name, value, change) in SETTING_CASES {
        let mut expected = EtcdSettings::default();
        change(&mut expected);
        let one = format!("--{name}={value}");
        let two = format!("-{name}");
        assert_eq!(settings(&[&one]), expected, "{one}");
        // A boolean flag takes no separate argument, so `false` needs the `=` form.
        let separate_args = match *value {
            "true" => vec![two.as_str()],
            "false" => vec![one.as_str()],
            value => vec![two.as_str(), value],
        };
        assert_eq!(settings(&separate_args), expected, "{separate_args:?}");
        assert_eq!(
            parse_ok(&[], &[(&env_var_name(name), value)]).settings,
            expected,
            "{}",
            env_var_name(name)
        );
        assert_eq!(from_file(&format!("{name}: '{value}'\n")).settings, expected, "{name}: {value}");
    }
}

#[test]
fn every_setting_flag_has_test_case() {
    let sets = |flag: &super::definition::FlagDefinition| {
        matches!(flag.action, super::definition::FlagAction::Set(_))
    };
    for flag in super::table::all().filter(sets) {
        assert!(SETTING_CASES.iter().any(|(name, _, _)| *name == flag.name), "{} is not tested", flag.name);
    }
}

#[test]
fn tls_flags_apply_to_both_client_and_peer() {
    for prefix in ["", "peer-"] {
        let flag = |name: &str| match (prefix, name) {
            ("", _) => name.to_owned(),
            (_, "client-crl-file") => "peer-crl-file".into(),
            (_, "client-cert-allowed-hostname") => "peer-cert-allowed-hostname".into(),
            _ => format!("peer-{name}"),
        };
        let mut expected = EtcdSettings::default();
        let side = if prefix.is_empty() { &mut expected.client_tls } else { &mut expected.peer_tls };
        for (_, _, _, change) in TLS_CASES {
            change(side);
        }
        let args: Vec<_> =
            TLS_CASES.iter().map(|(name, _, value, _)| format!("--{}={value}", flag(name))).collect();
        assert_eq!(settings(&args.iter().map(String::as_str).collect::<Vec<_>>()), expected);
        let env: Vec<_> =
            TLS_CASES.iter().map(|(name, _, value, _)| (env_var_name(&flag(name)), *value)).collect();
        let env: Vec<_> = env.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(parse_ok(&[], &env).settings, expected);
        let section = if prefix.is_empty() { "client" } else { "peer" };
        let keys: String = TLS_CASES.iter().map(|(_, key, value, _)| format!("  {key}: {value}\n")).collect();
        assert_eq!(from_file(&format!("{section}-transport-security:\n{keys}")).settings, expected);
    }
    let pair = ["--peer-cert-file=c", "--peer-key-file=k", "--peer-trusted-ca-file=a"];
    let allowed = settings(&[&pair[..], &["--peer-cert-allowed-cn=a,b"]].concat());
    assert_eq!(allowed.peer_tls().unwrap().unwrap().allowed_names, ["a", "b"]);
}

/// The arguments in kubeadm's static pod manifest for etcd 3.5. The test changes two of them for 3.6.
const KUBEADM: &[&str] = &[
    "--advertise-client-urls=https://10.0.0.4:2379",
    "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
    "--client-cert-auth=true",
    "--data-dir=/var/lib/etcd",
    "--experimental-initial-corrupt-check=true",
    "--experimental-watch-progress-notify-interval=5s",
    "--initial-advertise-peer-urls=https://10.0.0.4:2380",
    "--initial-cluster=control-plane=https://10.0.0.4:2380",
    "--key-file=/etc/kubernetes/pki/etcd/server.key",
    "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.4:2379",
    "--listen-metrics-urls=http://127.0.0.1:2381",
    "--listen-peer-urls=https://10.0.0.4:2380",
    "--name=control-plane",
    "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt",
    "--peer-client-cert-auth=true",
    "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key",
    "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
    "--snapshot-count=10000",
    "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt",
];

#[test]
fn kubeadm_manifest_flags_are_accepted() {
    let mut newer = KUBEADM.to_vec();
    newer[4] = "--feature-gates=InitialCorruptCheck=true";
    newer[5] = "--watch-progress-notify-interval=5s";
    for args in [KUBEADM, &newer] {
        let ParsedSettings { settings, notes } = parse_ok(args, &[]);
        assert_eq!(settings.watch_progress_notify_interval, Duration::from_secs(5));
        assert_eq!(settings.listen_metrics_urls, ["http://127.0.0.1:2381"]);
        assert!(settings.client_tls().unwrap().is_some() && settings.peer_tls().unwrap().is_some());
        assert!(settings.is_clustered(), "another member can be added later");
        assert_eq!(notes.len(), 1, "{notes:?}");
    }
}

#[test]
fn ignored_flags_warn_and_unsupported_flags_are_rejected() {
    for (given, warns) in [
        ("--max-wals=9", true),
        ("--max-wals=5", false),
        ("--pre-vote", false),
        ("--pre-vote=0", true),
        ("--unsafe-no-fsync", true),
        ("--experimental-compaction-batch-limit=10", true),
        ("--enable-v2=false", false),
        ("--proxy=off", false),
        ("--force-new-cluster=f", false),
    ] {
        assert_eq!(!parse_ok(&[given], &[]).notes.is_empty(), warns, "{given}");
    }
    for given in [
        "--enable-v2",
        "--discovery=http://a",
        "--proxy=on",
        "--auth-token=jwt",
        "--auth-token=jwt,sign-method=RS256,ttl=x",
        "--auth-token=jwt,sign-method=RS256,sign-method=RS256",
        "--auth-token=jwt,sign-method",
        "--auth-token=other,sign-method=RS256",
        "--auth-token=simple,a",
        "--auth-token=",
        "--host-whitelist=a",
    ] {
        assert!(matches!(parse_err(&[given], &[]), Report::Usage(_)), "{given}");
    }
}

#[test]
fn malformed_flags_fail_with_go_flag_errors() {
    for (args, expected) in [
        (&["--foo"][..], "flag provided but not defined: -foo"),
        (&["--name"], "flag needs an argument: -name"),
        (&["--client-cert-auth=maybe"], "invalid boolean value \"maybe\" for -client-cert-auth: parse error"),
        (&["--snapshot-count=abc"], "invalid value \"abc\" for flag -snapshot-count: parse error"),
        (&["--max-wals=abc"], "invalid value \"abc\" for flag -max-wals: parse error"),
        (
            &["--grpc-keepalive-min-time=5"],
            "invalid value \"5\" for flag -grpc-keepalive-min-time: parse error",
        ),
        (
            &["--initial-cluster-state=x"],
            "invalid value \"x\" for flag -initial-cluster-state: invalid value",
        ),
        (
            &["--listen-client-urls=foo"],
            "invalid value \"foo\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: foo",
        ),
    ] {
        assert_eq!(parse_err(args, &[]), Report::Usage(expected.into()), "{args:?}");
    }
}

#[test]
fn invalid_flag_values_fail_with_etcd_messages() {
    for (args, expected) in [
        (&["extra"][..], "'extra' is not a valid flag"),
        (&["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (
            &["--election-timeout=100"],
            "--election-timeout[100ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            &["--election-timeout=60000"],
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        (
            &["--listen-client-urls=http://example.com:1"],
            "expected IP in URL for binding (http://example.com:1)",
        ),
        (
            &["--initial-advertise-peer-urls=unix:///a"],
            "--initial-advertise-peer-urls \"unix:///a\" must be \"host:port\" (missing port in address)",
        ),
        (
            &["--auto-compaction-retention=x"],
            "error parsing CompactionRetention: time: invalid duration \"x\"",
        ),
        (
            &["--initial-cluster=b=http://localhost:1"],
            "couldn't find local name \"default\" in the initial cluster configuration",
        ),
        (&["--config-file=/nonexistent"], "open /nonexistent: no such file or directory"),
        (
            &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (&["--cert-file=a"], "--cert-file and --key-file go together"),
        (&["--client-cert-auth"], "TLS flags need --cert-file and --key-file"),
        (&["--auto-tls", "--client-cert-auth"], "TLS flags need --cert-file and --key-file"),
        (
            &["--peer-auto-tls", "--self-signed-cert-validity=0"],
            "selfSignedCertValidity is invalid,it should be greater than 0",
        ),
        (
            &["--cert-file=a", "--key-file=a", "--client-cert-auth"],
            "--client-cert-auth needs --trusted-ca-file",
        ),
    ] {
        assert_eq!(parse_err(args, &[]), Report::Value(expected.into()), "{args:?}");
    }
    for invalid in ["default=http://b:1", "default", "default=http://localhost:2380,default=http://b:1"] {
        assert!(run(&["--initial-cluster", invalid], &[]).is_err(), "{invalid}");
    }
}

#[test]
fn unknown_env_var_warns_and_conflict_with_flag_fails() {
    let read = parse_ok(&[], &[("ETCD_FOO", "1"), ("HOME", "/"), ("ETCD_NAME", ""), ("ETCD_MAX_WALS", "5")]);
    assert_eq!(read.notes, ["unrecognized environment variable ETCD_FOO=1"]);
    assert_eq!(read.settings, EtcdSettings::default());
    let expected = "invalid value \"abc\" for ETCD_SNAPSHOT_COUNT: parse error";
    assert_eq!(parse_err(&[], &[("ETCD_SNAPSHOT_COUNT", "abc")]), Report::Value(expected.into()));
    let expected = "conflicting environment variable \"ETCD_NAME\" is shadowed by corresponding command-line flag \
                  (either unset environment variable or disable flag)";
    assert_eq!(parse_err(&["--name=a"], &[("ETCD_NAME", "b")]), Report::Value(expected.into()));
}

#[test]
fn config_file_overrides_flags_and_env_vars() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "name: a\ngrpc-keepalive-min-time: 5000000000\ngrpc-keepalive-timeout: 1000000000\n\
                cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]\nheartbeat-interval: 50\ninitial-cluster:\n\
                what: 1\n";
    std::fs::write(file.path(), text).unwrap();
    let path = file.path().to_str().unwrap();
    let by_flag = parse_ok(&["--config-file", path, "--name=b"], &[("ETCD_HEARTBEAT_INTERVAL", "70")]);
    let by_variable = parse_ok(&["--name=b"], &[("ETCD_CONFIG_FILE", path)]);
    assert_eq!(by_flag, by_variable);
    assert_eq!((by_flag.settings.name.as_str(), by_flag.settings.heartbeat_interval), ("a", 50));
    assert_eq!(by_flag.settings.grpc_keepalive_timeout, Duration::from_secs(1));
    assert!(by_flag.notes.iter().any(|note| note == "unrecognized key what"), "{:?}", by_flag.notes);
    for invalid in ["- a", "a: {", "client-transport-security: 1", "name: {a: 1}", "snapshot-count: x"] {
        std::fs::write(file.path(), invalid).unwrap();
        assert!(matches!(parse_err(&["--config-file", path], &[]), Report::Value(_)), "{invalid}");
    }
}

#[test]
fn auto_compaction_retention_parses_like_etcd() {
    let age = |seconds| AutoCompaction::Age(Duration::from_secs(seconds));
    for (mode, text, expected) in [
        ("periodic", "0", Some(AutoCompaction::Off)),
        ("periodic", "2", Some(age(7200))),
        ("periodic", "1h30m", Some(age(5400))),
        ("periodic", "0s", Some(AutoCompaction::Off)),
        ("periodic", "5x", None),
        ("revision", "1000", Some(AutoCompaction::Revisions(1000))),
        ("revision", "5m", None),
    ] {
        let read = run(&["--auto-compaction-mode", mode, "--auto-compaction-retention", text], &[]);
        let found = match read {
            Ok(EtcdCliAction::Serve(read)) => read.settings.auto_compaction().ok(),
            _ => None,
        };
        assert_eq!(found, expected, "{mode} {text}");
    }
}

#[test]
fn peer_flags_enable_clustered_mode() {
    let alone: [&[&str]; 2] = [&[], &["--initial-cluster", "default=http://localhost:2380"]];
    assert!(alone.iter().all(|args| !settings(args).is_clustered()));
    let together: [&[&str]; 3] = [
        &["--listen-peer-urls", "http://127.0.0.1:2380"],
        &["--initial-cluster-state", "existing"],
        &["--initial-cluster", "default=http://localhost:2380,b=http://b:2380"],
    ];
    assert!(together.iter().all(|args| settings(args).is_clustered()));
    assert_eq!(settings(&["--name", "a"]).data_dir(), PathBuf::from("a.etcd"));
    assert_eq!(settings(&["--quota-backend-bytes=-1"]).quota(), Some(u64::MAX));
}

#[test]
fn help_and_version_flags_take_precedence() {
    assert_eq!(run(&["--name=a", "--help", "--foo"], &[]).unwrap(), EtcdCliAction::Help);
    assert_eq!(run(&["-version"], &[]).unwrap(), EtcdCliAction::Version);
    let usage = usage();
    assert!(super::table::all().all(|flag| usage.contains(&format!("  --{}", flag.name))));
}

#[test]
fn kubeadm_and_envtest_command_lines_parse() {
    for line in [
        "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=/pki/server.crt --client-cert-auth=true --key-file=/pki/server.key \
         --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-metrics-urls=http://127.0.0.1:2381 --name=n \
         --initial-cluster=n=https://10.0.0.1:2380 --initial-advertise-peer-urls=https://10.0.0.1:2380 --snapshot-count=10000 \
         --trusted-ca-file=/pki/ca.crt --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s",
        "--listen-peer-urls=http://127.0.0.1:41380 --data-dir=/d --unsafe-no-fsync=true \
         --advertise-client-urls=http://127.0.0.1:41379 --listen-client-urls=http://127.0.0.1:41379",
    ] {
        let defaults = EtcdSettings { is_control_plane: true, ..EtcdSettings::default() };
        let read = read(defaults, line.split_whitespace().map(str::to_owned), std::iter::empty());
        let Ok(EtcdCliAction::Serve(read)) = read else { panic!("{line}: {read:?}") };
        assert_eq!(read.settings.quota(), Some(8 << 30), "the program's own default");
    }
}
