use super::*;

const MS: Duration = Duration::from_millis(1);
const NOW: Duration = Duration::from_secs(100);
const WORK: Work = Work::Commands(Tenant(1));

/// One call that had a core to itself.
fn undisturbed(cpu_time: Duration) -> Ran {
    Ran { calls: 1, niceness: 0, cpu_time, elapsed: cpu_time }
}

fn after(ran: Ran) -> Records {
    let mut records = Records::default();
    records.note(WORK, ran, NOW);
    records
}

#[test]
fn only_long_calls_lower_a_priority_and_only_that_of_their_own_work() {
    let records = after(undisturbed(10 * MS));
    let all = [WORK, Work::Reads(Tenant(1)), Work::Commands(Tenant(2))];
    assert_eq!(all.map(|work| records.niceness(work, NOW)), [19, 0, 0]);
    let many = Ran { calls: 1000, ..undisturbed(10 * MS) };
    let delayed = Ran { elapsed: 500 * MS, ..undisturbed(MS) };
    assert_eq!([many, delayed].map(|ran| after(ran).niceness(WORK, NOW)), [0, 0]);
}

#[test]
fn a_keyspace_returns_after_cheap_jobs_or_a_pause_and_is_then_forgotten() {
    let mut records = after(undisturbed(10 * MS));
    assert_eq!(records.niceness(WORK, NOW + EXPENSIVE_FOR), 0);
    for _ in 0..CHEAP_JOBS {
        assert_eq!(records.niceness(WORK, NOW), 19);
        records.note(WORK, undisturbed(MS), NOW);
    }
    assert_eq!(records.niceness(WORK, NOW), 0);
    records.note(Work::Reads(Tenant(2)), undisturbed(10 * MS), NOW + EXPENSIVE_FOR);
    assert!(!records.0.contains_key(&WORK));
}

#[test]
fn a_starved_keyspace_has_normal_priority_for_a_while() {
    let waited = |cpu_time, waited| {
        let ran = Ran { niceness: 7, elapsed: cpu_time + waited, ..undisturbed(cpu_time) };
        [NOW, NOW + SPARED_FOR].map(|now| after(ran).niceness(WORK, now) > 0)
    };
    assert_eq!(waited(10 * MS, 1000 * MS), [false, true]);
    assert_eq!(waited(10 * MS, 900 * MS), [true, true]);
    assert_eq!(waited(1000 * MS, 3000 * MS), [true, true], "it has shared the spare cores");
}

/// The model is a core that is divided by weight between the job and some threads of normal priority.
#[test]
fn on_a_saturated_core_low_priority_takes_no_job_beyond_the_bound() {
    for (millis, rivals) in (2..14).flat_map(|power| (1..9).map(move |n| (1_u32 << power, n))) {
        let cpu_time = millis * MS;
        let elapsed_at =
            |niceness| cpu_time.mul_f64(1.0 + f64::from(rivals) * WEIGHT_STEP.powi(niceness));
        let (mut records, mut now) = (Records::default(), NOW);
        for _ in 0..50 {
            let niceness = records.niceness(WORK, now);
            let elapsed = elapsed_at(niceness);
            let bound = elapsed_at(0).max(MOST_STRETCHED + cpu_time);
            assert!(elapsed <= bound, "{millis} ms beside {rivals}: {elapsed:?}");
            now += elapsed;
            records.note(WORK, Ran { calls: 1, niceness, cpu_time, elapsed }, now);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn an_expensive_job_has_a_low_thread_only_beside_a_neighbour_and_its_time_is_the_callers() {
    let own = || (thread::current().id(), rustix::process::getpriority_process(None).unwrap());
    let (priorities, normal) = (Priorities::new(true), own());
    let run = |work| {
        let before = thread_cpu_time();
        let seen = priorities.run(work, 1, || {
            while thread_cpu_time() < before + 5 * MS {}
            own()
        });
        assert!(thread_cpu_time() >= before + 5 * MS);
        seen
    };
    assert_eq!([WORK; 2].map(run), [normal; 2]);
    priorities.note_use(Tenant(2));
    let (thread, niceness) = run(WORK);
    assert!(thread != normal.0 && (niceness > normal.1 || niceness == MOST_NICENESS));
    assert_eq!(own(), normal);
    for _ in 0..=CHEAP_JOBS {
        assert_ne!(priorities.rerun(WORK, own).0, normal.0, "a rerun is no cheap job");
    }
    assert_eq!(priorities.rerun(Work::Reads(Tenant(1)), own), normal);
    assert_eq!([Work::Commands(Tenant::DEFAULT); 2].map(run), [normal; 2]);
}
