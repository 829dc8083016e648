//! Proposals that are made in one call.

use super::*;

#[test]
fn proposals_made_together_keep_their_order_and_each_has_its_own_answer() {
    for workers in [1, 2] {
        let config = Config { workers, ..Config::default() };
        let fixture = start_with(config, vec![descriptor(1, false), descriptor(2, false)]);
        fixture.await_led(1, true);
        fixture.await_led(2, true);
        let (sender, answers) = mpsc::channel();
        // Group 3 has no replica here.
        let group_of = |number: u8| u64::from(number % 3) + 1;
        let proposal = |number: u8| {
            let sender = sender.clone();
            let reply = Box::new(move |answer: Answer| drop(sender.send((number, answer))));
            Proposal {
                group: GroupId(group_of(number)),
                commands: vec![Command { payload: vec![number].into(), ..Command::default() }],
                makes_room: false,
                output_bytes: 0,
                reply: PendingReply::new(reply),
            }
        };
        fixture.raft.propose_all((0..30).map(proposal).collect());
        let mut last = BTreeMap::new();
        for _ in 0..30 {
            let (number, answer) = answers.recv_timeout(PATIENCE).unwrap();
            assert!(last.insert(group_of(number), number) < Some(number));
            match group_of(number) {
                3 => assert!(matches!(answer, Err(RequestError::Unavailable(_)))),
                _ => assert_eq!(answer, Ok(vec![CommandOutcome::Applied(vec![number].into())])),
            }
        }
    }
}
