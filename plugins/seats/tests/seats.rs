use raft_kv_plugin_seats::{Change, Show};
use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[test]
fn a_hold_times_out_unless_its_guest_confirms_it() -> Result {
    let mut shows = TestObjects::<Show>::new();
    let token = shows.at("hamlet").hold("A7".into(), "ada".into(), None)?;
    shows.at("hamlet").hold("A8".into(), "bob".into(), None)?;
    let name = |result: Result| result.unwrap_err().name().to_owned();
    assert_eq!(name(shows.at("hamlet").hold("A7".into(), "bob".into(), None).map(drop)), "taken");
    assert_eq!(name(shows.at("hamlet").confirm("A8".into(), token)), "wrong_token");
    shows.at("hamlet").confirm("A7".into(), token)?;
    shows.take_events();

    shows.run_for(minutes(5))?;
    assert_eq!(shows.events(), [("hamlet".into(), Change::Released { seat: "A8".into() })]);
    assert_eq!(shows.at("hamlet").taken()?, ["A7"]);
    assert_eq!(shows.at("hamlet").sold()?, 1);
    assert_eq!(shows.at("macbeth").guest("A7".into())?, None);
    Ok(())
}
