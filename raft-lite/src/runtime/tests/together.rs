//! Proposals and reads that reach their workers together.

use super::*;
use crate::ReadReply;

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

#[test]
fn reads_wait_until_one_of_their_questions_is_dropped_and_each_has_its_own_answer() {
    for workers in [1, 2] {
        let config = Config { workers, ..Config::default() };
        let fixture = start_with(config, vec![descriptor(1, false), descriptor(2, false)]);
        fixture.await_led(1, true);
        fixture.await_led(2, true);
        let (sender, answers) = mpsc::channel();
        let reply = |number: u64| -> ReadReply {
            let sender = sender.clone();
            Box::new(move |result: Result<Index, RequestError>| {
                _ = sender.send((number, result.is_ok()));
            })
        };
        let ask = |number: u64| fixture.raft.confirm_read(GroupId(number % 2 + 1), reply(number));
        let mut questions: Vec<_> = (0..30).map(|number| ask(number).unwrap()).collect();
        // A worker answers a group's reads in their order, so none of the 30 has reached it.
        for group in [1, 2] {
            fixture.raft.read(GroupId(group), reply(100));
            assert_eq!(answers.recv_timeout(PATIENCE), Ok((100, true)));
        }
        drop(questions.pop());
        let answered: BTreeSet<_> =
            (0..30).map(|_| answers.recv_timeout(PATIENCE).unwrap()).collect();
        assert_eq!(answered, (0..30).map(|number| (number, true)).collect::<BTreeSet<_>>());
    }
}
