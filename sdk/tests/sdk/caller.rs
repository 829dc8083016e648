//! The caller, as a plugin sees it on the test host.

use raft_kv_sdk::{
    Context, Failure, Migrate, Migration, QueryContext, Response, StateMachine, testing::TestHost,
};

/// Answers with its caller's name, and stores that of a migration.
struct Tells;

impl StateMachine for Tells {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        Self::query(context, command)
    }

    fn query(context: &QueryContext<'_>, _request: &[u8]) -> Result<Response, Failure> {
        Ok(context.caller().unwrap_or_else(|| "none".to_owned()).into())
    }
}

impl Migrate for Tells {
    fn migrate(context: &Context<'_>, _migration: &Migration<'_>) -> Result<(), Failure> {
        context.put(b"migrated by", context.caller().as_deref().unwrap_or("none").as_bytes());
        Ok(())
    }
}

#[test]
fn commands_and_queries_have_the_caller_that_was_set_and_a_migration_has_none() {
    let mut host = TestHost::<Tells>::new();
    assert_eq!(host.apply(b""), Ok(b"none".to_vec()));
    host.set_caller(Some("alice"));
    assert_eq!(host.apply(b""), Ok(b"alice".to_vec()));
    assert_eq!(host.query(b""), Ok(b"alice".to_vec()));
    let migration = Migration {
        is_upgrade: true,
        from_name: "tells",
        from_version: "0.1.0",
        to_name: "tells",
        to_version: "0.2.0",
    };
    assert_eq!(host.migrate(&migration), Ok(()));
    assert_eq!(host.stored()[&b"migrated by"[..]], b"none");
    host.set_caller(None);
    assert_eq!(host.query(b""), Ok(b"none".to_vec()));
}

#[test]
#[should_panic(expected = "1 to 64 ASCII characters")]
fn an_empty_name_is_no_caller() {
    TestHost::<Tells>::new().set_caller(Some(""));
}
