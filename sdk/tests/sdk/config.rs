//! The configuration, as a plugin sees it on the test host.

use raft_kv_sdk::{
    Context, Failure, Layout, MAX_CONFIG_LEN, QueryContext, Response, StateMachine,
    testing::TestHost,
};

/// Answers with its configuration.
struct Tells;

impl StateMachine for Tells {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        Self::query(context, command)
    }

    fn query(context: &QueryContext<'_>, _request: &[u8]) -> Result<Response, Failure> {
        Ok(context.config().into())
    }
}

#[test]
fn commands_queries_and_migrations_have_the_configuration_that_was_set() {
    const LAYOUT: Layout = Layout::new(1, &[]).takes_over(&[("kv", |context, _| {
        context.put(b"seen", &context.config());
        Ok(())
    })]);
    let mut host = TestHost::<Tells>::new();
    assert_eq!(host.apply(b""), Ok(Vec::new()));
    let config = vec![0xff; MAX_CONFIG_LEN];
    host.set_config(&config);
    assert_eq!(host.apply(b"").as_ref(), Ok(&config));
    assert_eq!(host.query(b"").as_ref(), Ok(&config));
    assert_eq!(host.take_over(&LAYOUT, "kv", "0.4.0"), Ok(()));
    assert_eq!(host.stored()[&b"seen"[..]], config);
}

#[test]
#[should_panic(expected = "at most 4096 bytes")]
fn a_longer_configuration_is_refused() {
    TestHost::<Tells>::new().set_config([0; MAX_CONFIG_LEN + 1]);
}
