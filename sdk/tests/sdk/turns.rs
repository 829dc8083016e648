//! Objects of one slot take turns while its timers are late.

use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[object(events = Rang)]
pub struct Bell {}

#[stored]
pub struct Rang(u64);

#[methods]
impl Bell {
    pub fn set(&mut self, cx: &Cx, delays_ms: Vec<u64>, fails: bool) {
        for delay_ms in delays_ms {
            let delay = std::time::Duration::from_millis(delay_ms);
            cx.timer(u64::MAX - delay_ms).after(delay).ring(delay_ms, fails);
        }
    }

    #[timer]
    fn ring(&mut self, cx: &Cx, delay_ms: u64, fails: bool) -> Result {
        ensure!(!fails, Invalid, "broken");
        cx.emit(Rang(delay_ms));
        Ok(())
    }
}

/// The delays of an object's timers that fire in this many wakes of 100 ms, two seconds late.
fn rung_after(bells: &mut TestObjects<Bell>, wakes: usize, key: &str) -> Vec<u64> {
    bells.advance_ms(2000);
    for _ in 0..wakes {
        bells.advance_ms(100);
        _ = bells.wake();
    }
    let events = bells.events::<Rang>().into_iter();
    events.filter(|(of, _)| of == key).map(|(_, Rang(delay_ms))| delay_ms).collect()
}

#[test]
fn an_object_with_many_timers_holds_up_no_other() {
    let mut bells = TestObjects::<Bell>::new();
    bells.at("{a}busy").set((1..=500).collect(), false).unwrap();
    bells.at("{a}quiet").set(vec![400, 450], false).unwrap();
    assert_eq!(rung_after(&mut bells, 7, "{a}quiet"), [400, 450]);
    assert_eq!(rung_after(&mut bells, 500, "{a}busy"), Vec::from_iter(6..=500));
    // The two objects, the beginning of the agenda, and the times of the hold-up.
    assert_eq!(bells.stored().len(), 4);
}

#[test]
fn objects_whose_timers_fail_hold_up_no_other() {
    let mut bells = TestObjects::<Bell>::new();
    (0..300).for_each(|number| bells.at(&format!("{{a}}{number}")).set(vec![1], true).unwrap());
    bells.at("{a}quiet").set(vec![400], false).unwrap();
    assert_eq!(rung_after(&mut bells, 7, "{a}quiet"), [400]);
}
