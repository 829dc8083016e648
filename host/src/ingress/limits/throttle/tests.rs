use axum::response::Response;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn rates(requests_per_second: u64, bytes_per_second: u64) -> Quota {
    Quota { requests_per_second, bytes_per_second, ..Quota::default() }
}

fn accounts(default: Quota, capacity: usize) -> Accounts {
    Accounts::new(&CallerLimits { default, users: BTreeMap::new() }, capacity)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// The limit that a refusal names, and its advice in milliseconds.
fn refusal(admitted: Result<(), ServiceError>) -> (String, u64) {
    let Err(ServiceError::CallerLimit { limit, retry_after_ms, .. }) = admitted else {
        panic!("{admitted:?}");
    };
    (limit.rsplit_once(' ').unwrap().1.to_owned(), retry_after_ms)
}

#[test]
fn a_caller_gets_the_burst_of_one_second_and_then_its_rate() {
    let start = Instant::now();
    let account = Account::new(String::new(), "", rates(10, 0), start);
    let admitted = |now| (0..100).filter(|_| account.admit(1 << 30, now).is_ok()).count();
    assert_eq!(admitted(start), 10);
    assert_eq!(refusal(account.admit(0, start)), ("(caller-requests)".to_owned(), 100));
    assert_eq!(admitted(start + SECOND / 2), 5, "refusals are not charged");
    assert_eq!(admitted(start + 100 * SECOND), 10);
}

#[test]
fn a_batch_above_the_burst_is_admitted_and_paid_for_afterwards() {
    let start = Instant::now();
    let account = Account::new(String::new(), "", rates(10, 0), start);
    account.admit(0, start).unwrap();
    account.admit(0, start).unwrap();
    account.admit_batch(49, start).unwrap();
    assert_eq!(refusal(account.admit_batch(49, start)).1, 4_000, "it came at the same time");
    assert_eq!(refusal(account.admit(0, start)).1, 4_100);
    account.admit(0, start + Duration::from_millis(4_100)).unwrap();
}

#[test]
fn a_refusal_names_the_limit_that_lasts_longer_and_a_debt_ends_within_an_hour() {
    let start = Instant::now();
    let account = Account::new(String::new(), "", rates(1, 100), start);
    account.admit(500, start).unwrap();
    assert_eq!(refusal(account.admit(0, start)), ("(caller-bytes)".to_owned(), 4_000));
    assert_eq!(account.charge(usize::MAX, start), Some(4 * SECOND));
    assert_eq!(refusal(account.admit(0, start)).1, 3_600_000);
}

#[test]
fn a_caller_in_debt_gets_a_few_routing_tables() {
    let start = Instant::now();
    let account = Account::new(String::new(), "", rates(0, 1), start);
    account.admit(1_000, start).unwrap();
    assert_eq!((0..100).filter(|_| account.admit_lookup(start).is_ok()).count(), 10);
}

#[test]
fn an_ipv6_address_counts_by_its_network_and_a_mapped_one_as_ipv4() {
    let (accounts, now) = (accounts(rates(1, 0), 10), Instant::now());
    let is_same = |one, other| {
        Arc::ptr_eq(&accounts.of_address(ip(one), now), &accounts.of_address(ip(other), now))
    };
    assert!(is_same("fd00::1", "fd00::ffff:0:0:2") && !is_same("fd00::1", "fd00:0:0:1::1"));
    assert!(is_same("::ffff:10.0.0.1", "10.0.0.1"));
    assert!(!is_same("::ffff:10.0.0.1", "::ffff:10.0.0.2"));
}

#[test]
fn a_full_table_forgets_only_unused_accounts_and_further_callers_share_one() {
    let accounts = accounts(rates(0, 100), 2);
    let start = Instant::now();
    let of = |address, seconds: u32| accounts.of_address(ip(address), start + seconds * SECOND);
    of("10.0.0.1", 0).admit(10_000, start).unwrap();
    let connection = of("10.0.0.2", 0).open_connection().unwrap();
    assert!(Arc::ptr_eq(&of("10.0.0.3", 1), &of("10.0.0.4", 1)));
    let user = |name| accounts.of_user(name, start);
    assert!(!Arc::ptr_eq(&user("alice"), &user("bob")), "addresses do not displace users");
    drop(connection);
    assert!(!Arc::ptr_eq(&of("10.0.0.3", 2), &of("10.0.0.4", 2)));
    assert!(of("10.0.0.1", 2).admit(0, start + 2 * SECOND).is_err(), "its debt is kept");
}

#[tokio::test]
async fn a_connection_counts_for_its_users_or_else_for_its_address_unless_it_is_a_nodes() {
    let accounts = Arc::new(accounts(Quota { connections: 1, ..Quota::default() }, 10));
    let [first, second, third] =
        [(); 3].map(|()| Arc::new(Connection::new(Arc::clone(&accounts), ip("10.0.0.1"))));
    assert!(first.may_stay() && !second.may_stay());
    first.account_of(Some("alice")).unwrap();
    first.account_of(Some("bob")).unwrap();
    assert_eq!(refusal(second.account_of(Some("bob")).map(drop)).0, "(caller-connections)");
    assert!(second.may_stay(), "the first no longer counts for the address");

    let call = |answer: Response| Arc::clone(&third).serve_node(Box::pin(async { Ok(answer) }));
    call(tonic::Status::failed_precondition("no hello").into_http()).await.unwrap();
    assert!(!third.may_stay());
    call(Response::default()).await.unwrap();
    assert!(third.may_stay());
    drop(first);
    second.account_of(Some("bob")).unwrap();
}
