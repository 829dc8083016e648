use super::*;

fn parse(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from([PROGRAM].into_iter().chain(line.split(' ')))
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
fn global_options_may_follow_the_lines_of_an_atomic_batch() {
    let args = Args::try_parse_from([PROGRAM, "atomic", "get k", "--output", "json"]).unwrap();
    assert_eq!(args.output, Output::Json);
}
