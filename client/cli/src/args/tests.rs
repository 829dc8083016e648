use clap::CommandFactory;
use raft_kv_client::Change;

use super::*;

fn parse(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from([PROGRAM].into_iter().chain(line.split(' ')))
}

#[test]
fn the_verbs_of_redis_and_etcdctl_are_aliases() {
    assert!(matches!(parse("set k v").unwrap().command, Command::Put { .. }));
    assert!(matches!(parse("del k").unwrap().command, Command::Delete { .. }));
    assert!(matches!(parse("incr k").unwrap().command, Command::Increment { .. }));
}

#[test]
fn a_wait_is_a_duration_or_bare_seconds() {
    for (text, ms) in [("250ms", 250), ("2h", 7_200_000), ("10", 10_000), ("0.5", 500)] {
        assert_eq!(wait(text), Ok(Duration::from_millis(ms)), "{text}");
    }
    for text in ["99999999999d", "99999999999999999999999"] {
        assert_eq!(wait(text), Ok(LONGEST_WAIT), "{text}");
    }
    for text in ["", "0", "0s", "0.0001", "-1", "1.5m", "inf", "1e3", "soon"] {
        assert!(wait(text).unwrap_err().contains("30s"), "{text}");
    }
}

#[test]
fn the_canary_time_has_two_names_and_requires_a_canary() {
    for (option, seconds) in [(" --canary-time 2m", 120), (" --canary-seconds 60", 60), ("", 10)] {
        let args = parse(&format!("plugin activate p 1 --canary s{option}")).unwrap();
        let Command::Plugin(PluginCommand::Activate(activate)) = args.command else {
            panic!("{option}");
        };
        assert_eq!(activate.canary_time, Duration::from_secs(seconds));
    }
    parse("plugin activate p 1").unwrap();
    parse("plugin activate p 1 --canary-time 2m").unwrap_err();
}

#[test]
fn the_key_of_a_recording_is_not_the_key_of_a_certificate() {
    let read = |line: &str| {
        let words =
            Vec::from_iter([PROGRAM].into_iter().chain(line.split(' ')).map(OsString::from));
        Args::try_parse_from(plugin::with_recorded_key(&words)).unwrap()
    };
    for (line, private_key) in [
        ("plugin record --key c1 --for 5m", None),
        ("plugin record --key=c1 --key tls.pem", Some("tls.pem")),
        ("--key tls.pem plugin record --key c1", Some("tls.pem")),
        ("plugin record --key tls.pem --object c1", Some("tls.pem")),
    ] {
        let args = read(line);
        assert_eq!(args.credentials.private_key, private_key.map(Into::into), "{line}");
        let Command::Plugin(PluginCommand::Record(record)) = args.command else { panic!("{line}") };
        assert_eq!(record.object, "c1", "{line}");
    }
    assert!(read("put plugin record --key tls.pem").credentials.private_key.is_some());
}

#[test]
fn global_options_may_follow_the_lines_of_an_atomic_batch() {
    let args = Args::try_parse_from([PROGRAM, "atomic", "get k", "--output", "json"]).unwrap();
    assert_eq!(args.output, Output::Json);
}

#[test]
fn the_selected_keyspace_is_never_the_one_to_delete() {
    for line in ["keyspace delete", "operation begin delete-keyspace"] {
        let error = parse(&format!("{line} --keyspace a")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::MissingRequiredArgument, "{line}");
    }
    let args = parse("--keyspace a operation begin delete-keyspace --name b").unwrap();
    let Command::Operation(OperationCommand::Begin(begin)) = args.command else { panic!() };
    assert_eq!(Change::from(begin), Change::DeleteKeyspace { keyspace: "b".into(), force: false });
}

#[test]
fn each_operation_and_each_of_its_options_has_help() {
    let root = Args::command();
    let begin = root.find_subcommand("operation").unwrap().find_subcommand("begin").unwrap();
    let split = begin.find_subcommand("split-shard").unwrap();
    assert_eq!(split.get_about().unwrap().to_string(), "Splits a shard in two");
    let options: Vec<&str> = split.get_arguments().filter_map(clap::Arg::get_long).collect();
    assert_eq!(options, ["shard", "new-shards"]);
    for call in begin.get_subcommands() {
        assert!(call.get_about().is_some(), "{call}");
        for option in call.get_arguments() {
            assert!(option.get_help().is_some(), "{call} {}", option.get_id());
            let hides = root.get_arguments().any(|global| global.get_id() == option.get_id());
            assert!(!hides, "{call} hides the global option {}", option.get_id());
        }
    }
}
