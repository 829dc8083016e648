//! Runs cells, and collects their outcomes.

use std::{
    cell::RefCell,
    error::Error,
    fmt::{Debug, Display},
    time::{Duration, Instant},
};

use tokio::time::{sleep, timeout};

/// The limit of a request or a wait. The table tells late from never; a benchmark measures the time.
pub const PATIENCE: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(200);

pub type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Default)]
pub struct Report {
    failures: RefCell<Vec<String>>,
    passes: RefCell<Vec<(Duration, String)>>,
}

impl Report {
    pub async fn cell(&self, name: impl Display, check: impl Future<Output = Outcome>) {
        let began = Instant::now();
        // The check's own limits come first, since their errors say more.
        match timeout(PATIENCE * 3 / 2, check).await.unwrap_or(Err("it did not end".into())) {
            Ok(()) => self.passes.borrow_mut().push((began.elapsed(), name.to_string())),
            Err(error) => {
                // A row with many failures may be stopped for its time.
                println!("FAILED {name}: {error}");
                self.failures.borrow_mut().push(format!("{name}: {error}"));
            }
        }
    }

    pub fn assert_all_passed(self) {
        let (mut passes, mut failures) = (self.passes.take(), self.failures.take());
        passes.sort();
        failures.sort();
        println!("{} cells passed; the slowest:", passes.len());
        passes.iter().rev().take(8).for_each(|(took, name)| println!("  {took:.1?} {name}"));
        assert!(failures.is_empty(), "{} cells failed:\n{}", failures.len(), failures.join("\n"));
    }
}

pub fn same<T: PartialEq<U> + Debug, U: Debug>(found: T, expected: U) -> Outcome {
    require(found == expected, format!("found {found:?}, expected {expected:?}"))
}

pub fn require(holds: bool, otherwise: impl Display) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise.to_string().into()) }
}

/// Repeats a check until it passes, or gives its last failure.
pub async fn until<T>(mut check: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match check().await {
            Err(_) if began.elapsed() < PATIENCE => sleep(POLL).await,
            outcome => return outcome,
        }
    }
}
