//! `deploy --shadow`: has the nodes run the new version beside the running one, before any activation.

mod examples;
mod verdict;

use std::{collections::BTreeMap, io, process, time::Duration};

use clap::Args;
use raft_kv_client::{
    Activation, Error, PluginInfo, PollCallsResponse, RaftKVClient, Recording, duration,
    scripting::is_transient,
};
use raft_kv_interface::Interface;
use raft_kv_plugin_tool::describe;
use raft_kv_sandbox::check_module;
use raft_kv_text::{escape, to_stderr};
use serde::Serialize;
use serde_json::json;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{Instant, sleep},
};

use super::{Deploy, Report, exists, keyspace_name};
use crate::{Failure, output::warn, say, waiting::Waiting};
use examples::{Example, Examples};
use verdict::{Accepted, Counts, Verdict};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The nodes end a trial 30 s after its last poll.
const LONGEST_SILENCE: Duration = Duration::from_secs(20);
/// Signals count as one for this long. `timeout` signals its child and the child's group.
const ONE_INTERRUPT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Shadow {
    /// First run the new version on live calls for this long, without any effect, and stop if a call differs
    #[arg(id = "shadow", long = "shadow", value_name = "DURATION", value_parser = trial_time)]
    pub(super) duration: Option<Duration>,
    #[command(flatten)]
    accepted: Accepted,
}

fn trial_time(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text).map_err(|error| error.to_string())?;
    match (Duration::from_secs(1)..=Duration::from_secs(24 * 3600)).contains(&time) {
        true => Ok(time),
        false => Err("it has to be between 1s and 1d".to_owned()),
    }
}

/// A trial's result in JSON.
#[derive(Serialize)]
pub(super) struct Trial {
    verdict: Verdict,
    methods: Vec<Counts>,
    /// The new version's methods and workflows that saw no call.
    uncalled: Vec<String>,
    examples: Vec<Example>,
    /// The nodes that the trial lacked at any time, and the shards that it lacked at its end.
    gaps: Vec<String>,
}

/// The reasons why a trial may lack calls. The last poll does not have them all: a node's restart is reported
/// only once, and the poll that stops the trial names no shards.
#[derive(Default)]
struct Gaps {
    by_node: BTreeMap<String, String>,
    of_shards: Vec<String>,
}

impl Gaps {
    fn note(&mut self, poll: &PollCallsResponse) {
        self.by_node.extend(poll.missing.clone());
        self.of_shards.clone_from(&poll.waiting);
    }

    fn end_with(mut self, last: &PollCallsResponse) -> Vec<String> {
        self.by_node.extend(last.missing.clone());
        let nodes = self.by_node.iter().map(|(node, why)| format!("node {node}: {why}"));
        nodes.chain(self.of_shards).collect()
    }
}

/// The interface of the keyspace's running version, unless that is a byte-level plugin.
async fn running_interface(client: &RaftKVClient) -> Result<Option<Interface>, Error> {
    let interface = match client.objects().describe().await {
        Err(Error::OtherPlugin { .. }) => return Ok(None),
        described => Interface::parse(described?.interface.as_bytes()),
    };
    interface.map(Some).map_err(|message| Error::BadResponse { message })
}

impl Deploy {
    /// Refuses an accepted name that is a method of neither version.
    pub(super) async fn check_accepted(
        &self,
        client: &RaftKVClient,
        module: &[u8],
    ) -> Result<(), Failure> {
        let mut unknown = self.shadow.accepted.methods();
        if unknown.is_empty() {
            return Ok(());
        }
        let new = describe::interface_of(module).map_err(Failure::Plugin)?;
        let mut known = Vec::from_iter(new.iter().flat_map(Interface::call_names));
        unknown.retain(|name| !known.iter().any(|one| one == name));
        if !unknown.is_empty()
            && let Ok(info) = check_module(module)
        {
            let keyspace = keyspace_name(self.keyspace.as_deref(), &info.manifest.name)?;
            if exists(client, &keyspace).await? {
                let running = running_interface(&client.keyspace(&keyspace)).await?;
                known.extend(running.iter().flat_map(Interface::call_names));
                unknown.retain(|name| !known.iter().any(|one| one == name));
            }
        }
        let Some(name) = unknown.first() else { return Ok(()) };
        known.sort();
        known.dedup();
        let choice = match known.is_empty() {
            true => "a byte-level plugin has '(command)' and '(query)'".to_owned(),
            false => format!("the names are {}", escape(&known.join(", "))),
        };
        Err(Failure::Usage(format!(
            "nothing was uploaded, because neither version has the accepted method {name:?}: {choice}"
        )))
    }

    /// Runs the trial, if the author has asked for one. Fails unless the deployment may go on.
    pub(super) async fn try_in_shadow(
        &self,
        client: &RaftKVClient,
        (activation, interface): (Activation, Option<&Interface>),
        report: &mut Report,
    ) -> Result<(), Failure> {
        let Some(time) = self.shadow.duration else { return Ok(()) };
        // Only the running version names the methods of calls.
        let has_methods = interface.is_some()
            && !matches!(client.objects().describe().await, Err(Error::OtherPlugin { .. }));
        let mut examples = Examples::replacing_earlier(&self.source)?;
        let mut interrupts = Interrupts::catch()
            .map_err(|error| Failure::Here(format!("cannot catch Ctrl-C: {error}")))?;
        say(&format!("shadow trial for {}; Ctrl-C ends it", duration::format(time)))?;
        let (mut recording, mut gaps) = (client.admin().shadow(activation), Gaps::default());
        let (watched, deaf_for) = tokio::select! {
            watched = self.watch(&mut recording, time, &mut examples, &mut gaps) => {
                (watched, Duration::ZERO)
            }
            () = interrupts.next() => (Err(interrupted()), ONE_INTERRUPT),
        };
        let (PluginInfo { name, version, .. }, program) = (&report.plugin, &self.program);
        let advice = format!(
            "interrupted: {name} {version} may stay uploaded; unless it runs, \
             `{program} plugin delete {name} {version}` frees its number"
        );
        interrupts.end_program(Instant::now() + deaf_for, advice);
        let last = match recording.stop().await {
            Ok(last) => last,
            Err(error) => return Err(watched.err().unwrap_or_else(|| error.into())),
        };
        examples.keep(&last.calls)?;

        let (saved, gaps) = (examples.into_saved(), gaps.end_with(&last));
        let trial =
            Trial::of((&last, gaps), (interface, has_methods), saved, &self.shadow.accepted);
        trial.show()?;
        examples::show(&trial.examples, &self.source)?;
        let ended = match trial.verdict {
            Verdict::Differs => Err(trial.refusal(&self.shadow.accepted)),
            Verdict::Inconclusive => watched.and_then(|()| Err(trial.lack_of_evidence())),
            Verdict::Same | Verdict::Partial | Verdict::Accepted => watched,
        };
        if let Err(failure) = ended {
            return Err(failure.with(json!({ "shadow": trial })));
        }
        say(&trial.conclusion())?;
        report.shadow = Some(trial);
        Ok(())
    }

    /// Polls for `time`, which begins when the trial covers all shards.
    async fn watch(
        &self,
        recording: &mut Recording,
        time: Duration,
        examples: &mut Examples,
        gaps: &mut Gaps,
    ) -> Result<(), Failure> {
        let waiting = Waiting::on("the shadow trial");
        let (asked, mut answered, mut begun) = (Instant::now(), None::<Instant>, None::<Instant>);
        while begun.is_none_or(|begun| begun.elapsed() < time) {
            match recording.poll().await {
                Ok(poll) => {
                    examples.keep(&poll.calls)?;
                    gaps.note(&poll);
                    waiting.tell(&progress(&poll));
                    answered = Some(Instant::now());
                    begun = begun.or(answered.filter(|_| poll.waiting.is_empty()));
                    if begun.is_none() && asked.elapsed() >= self.timeout {
                        return Err(Failure::Here(format!(
                            "nothing was activated, because the shadow trial did not begin within \
                             --timeout: {}",
                            escape(&poll.waiting.join("; "))
                        )));
                    }
                }
                Err(error)
                    if is_transient(&error)
                        && answered.unwrap_or(asked).elapsed() < LONGEST_SILENCE => {}
                Err(error) => {
                    let message =
                        format!("nothing was activated, because the shadow trial failed: {error}");
                    return Err(Failure::of_request(&error, message));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn progress(poll: &PollCallsResponse) -> String {
    let total = Counts::total(&Vec::from_iter(poll.methods.iter().map(Counts::of)));
    let waiting = String::from_iter(poll.waiting.iter().map(|reason| format!("; {reason}")));
    format!("{} compared, {} different{waiting}", total.compared, total.different)
}

fn interrupted() -> Failure {
    Failure::Here("nothing was activated, because the shadow trial was interrupted".to_owned())
        .with(json!({ "code": "interrupted", "retryable": true }))
}

/// Ctrl-C, and the signal with which a CI job is cancelled.
struct Interrupts([Signal; 2]);

impl Interrupts {
    fn catch() -> io::Result<Self> {
        Ok(Interrupts([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Lets the first signal after `from` end the program. Tokio never gives a signal its default action back.
    fn end_program(mut self, from: Instant, advice: String) {
        tokio::spawn(async move {
            self.next().await;
            while Instant::now() < from {
                self.next().await;
            }
            to_stderr(&advice);
            process::exit(130);
        });
    }
}

impl Trial {
    fn of(
        (last, gaps): (&PollCallsResponse, Vec<String>),
        (interface, has_methods): (Option<&Interface>, bool),
        examples: Vec<Example>,
        accepted: &Accepted,
    ) -> Self {
        let methods =
            Vec::from_iter(last.methods.iter().map(|one| Counts::of(one).in_plugin(has_methods)));
        let mut uncalled = Vec::from_iter(interface.into_iter().flat_map(Interface::call_names));
        uncalled.sort();
        uncalled.dedup();
        uncalled.retain(|name| !methods.iter().any(|one| one.method == *name && one.calls > 0));
        let verdict = Verdict::of(&methods, !gaps.is_empty(), accepted);
        Trial { verdict, methods, uncalled, examples, gaps }
    }

    fn show(&self) -> Result<(), Failure> {
        if !self.methods.is_empty() {
            say(&verdict::table(&self.methods))?;
        }
        if let Some(line) = verdict::mended(&self.methods) {
            say(&line)?;
        }
        if !self.uncalled.is_empty() {
            say(&format!("no call: {}", self.uncalled.join(", ")))?;
        }
        verdict::reservations(&self.methods).iter().try_for_each(|text| warn(text))?;
        for gap in &self.gaps {
            warn(&format!("the trial may lack calls: {}", escape(gap)))?;
        }
        Ok(())
    }

    fn refusal(&self, accepted: &Accepted) -> Failure {
        let (reason, options) = verdict::objection(&self.methods, accepted);
        let message = format!(
            "nothing was activated, because {reason}: add {options} if that is intended, or else mend the code"
        );
        Failure::Plugin(message).with(json!({ "code": "shadow_differs" }))
    }

    fn lack_of_evidence(&self) -> Failure {
        let total = Counts::total(&self.methods);
        let reason = match total.calls {
            0 => "saw no call: send the keyspace some calls, or give --shadow more time".to_owned(),
            _ if total.compared > 0 => "compared only wakes, or calls of no method: send the \
                                        keyspace some calls, or give --shadow more time"
                .to_owned(),
            calls => format!("could compare none of its {calls} calls: give --shadow more time"),
        };
        Failure::Here(format!("nothing was activated, because the shadow trial {reason}"))
            .with(json!({ "code": "shadow_inconclusive", "retryable": true }))
    }

    fn conclusion(&self) -> String {
        let Counts { calls, compared, different, .. } = Counts::total(&self.methods);
        let found = match self.verdict {
            Verdict::Same => "no difference".to_owned(),
            Verdict::Partial => "no difference, but it is incomplete: see the warnings".to_owned(),
            _ if different == 0 => "accepted, although it is incomplete".to_owned(),
            _ => format!("{different} different, and accepted"),
        };
        format!("shadow trial: {compared} of {calls} calls compared; {found}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_node_and_a_shard_that_is_still_left_out_are_gaps() {
        let (mut gaps, mut poll) = (Gaps::default(), PollCallsResponse::default());
        poll.missing.insert("n2".to_owned(), "it restarted".to_owned());
        poll.waiting.push("a.1 has no leader".to_owned());
        gaps.note(&poll);
        poll.missing.clear();
        poll.waiting[0] = "a.2 has no leader".to_owned();
        gaps.note(&poll);
        let all = gaps.end_with(&PollCallsResponse::default());
        assert_eq!(all, ["node n2: it restarted", "a.2 has no leader"]);
    }
}
