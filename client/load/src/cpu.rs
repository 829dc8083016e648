//! The CPU time of server processes on this machine, from Linux's `/proc`.

use std::{fs, time::Duration};

/// The unit of the times in `/proc/PID/stat`: Linux fixes `USER_HZ` at 100.
const TICK_MS: u64 = 10;

/// The CPU time of a process cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("--server-pids requires running processes on this Linux machine: {path}: {reason}")]
pub struct NoCpuTime {
    path: String,
    reason: String,
}

/// The user and system time that the processes have used so far.
///
/// # Errors
/// If one of them does not exist.
pub fn time_of(processes: &[u32]) -> Result<Duration, NoCpuTime> {
    let mut total = 0;
    for process in processes {
        let path = format!("/proc/{process}/stat");
        let read = fs::read_to_string(&path).map_err(|error| error.to_string());
        let used = read.and_then(|stat| ticks(&stat).ok_or_else(|| "unknown format".to_owned()));
        total += used.map_err(|reason| NoCpuTime { path, reason })?;
    }
    Ok(Duration::from_millis(total * TICK_MS))
}

/// The sum of fields 14 and 15. Field 2, the program's name in parentheses, may contain anything.
fn ticks(stat: &str) -> Option<u64> {
    let (_, from_third) = stat.rsplit_once(") ")?;
    let mut times = from_third.split(' ').skip(11).map(|field| field.parse::<u64>().ok());
    Some(times.next()?? + times.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_added_whatever_the_name() {
        assert_eq!(ticks("7 (a) b) S 1 7 7 0 -1 4194560 90 0 0 0 300 21 5 6 20 0"), Some(321));
        assert_eq!(ticks("7 (a) S 1"), None);
    }
}
