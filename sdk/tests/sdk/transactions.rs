//! Transactions in the test kit.

use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[stored]
#[derive(Debug, PartialEq)]
struct Gift(u32);

#[object(events = Gift)]
struct Purse {
    coins: u32,
}

#[methods]
impl Purse {
    /// Has an effect of each kind.
    pub fn give(&mut self, cx: &Cx, coins: u32) -> Uuid {
        self.coins += coins;
        cx.emit(Gift(coins));
        cx.timer("interest").after(seconds(1)).double();
        cx.to::<Self>("audit").count();
        cx.uuid()
    }

    pub fn take(&mut self, coins: u32) -> Result {
        ensure!(coins <= self.coins, Conflict);
        self.coins -= coins;
        Ok(())
    }

    pub fn coins(&self) -> u32 {
        self.coins
    }

    #[timer]
    fn double(&mut self) {
        self.coins *= 2;
    }

    #[message]
    fn count(&mut self) {
        self.coins += 1;
    }
}

fn coins_later(purses: &mut TestObjects<Purse>) -> [u32; 3] {
    purses.run_for(minutes(1)).unwrap();
    ["ada", "bob", "audit"].map(|key| purses.at(key).coins().unwrap())
}

#[test]
fn calls_share_an_entry_and_see_the_earlier_ones() -> Result {
    let mut purses = TestObjects::<Purse>::new();
    let (first, second, seen) = purses
        .transact(|tx| Ok((tx.at("ada").give(1)?, tx.at("bob").give(5)?, tx.at("bob").coins()?)))?;
    assert_ne!(first, second);
    assert_eq!((seen, purses.log_index()), (5, 1));
    assert_eq!(purses.events(), [("ada".into(), Gift(1)), ("bob".into(), Gift(5))]);
    assert_eq!(coins_later(&mut purses), [2, 10, 2]);
    Ok(())
}

#[test]
fn a_failed_call_undoes_state_events_messages_and_timers_even_if_it_is_ignored() {
    let mut purses = TestObjects::<Purse>::new();
    purses.at("ada").give(1).unwrap();
    let aborted = purses.transact(|tx| Ok((tx.at("bob").give(5), tx.at("ada").take(5))));
    let aborted = aborted.unwrap_err();
    assert_eq!((aborted.call, aborted.error.kind()), (Some(1), Conflict));
    assert_eq!(purses.events(), [("ada".into(), Gift(1))]);
    assert_eq!(coins_later(&mut purses), [2, 0, 1]);
}

#[test]
fn commands_as_bytes_are_undone_in_every_slot() {
    let host = &mut *TestObjects::<Purse>::new();
    let aborted = host.transact(|host| {
        host.apply(br#"give {"coins":1}"#)?;
        host.set_slot(1);
        host.apply(br#"take {"coins":1}"#)
    });
    assert_eq!(aborted.unwrap_err().call, Some(1));
    host.set_slot(0);
    assert!(host.stored().is_empty() && host.wake_time_ms().is_none());
}

#[test]
#[should_panic = "at most 128 calls"]
fn too_many_calls_fail_the_test() {
    _ = TestObjects::<Purse>::new().transact(|tx| (0..129).try_for_each(|_| tx.at("ada").take(0)));
}

#[test]
#[should_panic = "only a client's commands and queries"]
fn no_message_is_delivered_within_a_transaction() {
    _ = TestObjects::<Purse>::new().transact(TestObjects::deliver);
}
