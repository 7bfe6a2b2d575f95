//! Starts, restarts and stops the member processes.
//!
//! Each process is owned by one task, so a signal is never sent to a reused process id. Each member has its own process
//! group, so Ctrl-C in the terminal reaches only `dev`, which then stops the members gracefully.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::folder::{DevFile, DevMember};
use crate::layout::Place;
use crate::tls::Tls;

/// Time between SIGTERM and SIGKILL.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A member that ran for this long before it exited is restarted immediately.
const HEALTHY: Duration = Duration::from_secs(10);
/// Initial restart backoff. It doubles after each early exit.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A larger log is rotated to `log.old` when its member starts.
const LOG_LIMIT: u64 = 16 * 1024 * 1024;

/// Request to the task that owns a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StopRequest {
    Nothing,
    Terminate,
    Kill,
}

/// An event of the member with the given number.
#[derive(Debug)]
pub(crate) enum Event {
    /// The process exited unexpectedly.
    Exited(Exited),
    /// The process exited on request.
    Stopped(u16),
    /// The restart backoff has elapsed.
    Due(u16),
}

/// Details of a process exit.
#[derive(Debug)]
pub(crate) struct Exited {
    number: u16,
    pid: u32,
    status: io::Result<ExitStatus>,
    uptime: Duration,
}

/// Supervisor of all member processes.
#[derive(Debug)]
pub(crate) struct Processes {
    program: PathBuf,
    /// Variables that all members get.
    environment: Vec<(String, String)>,
    tasks: JoinSet<Event>,
    members: BTreeMap<u16, Member>,
}

/// A member and its process.
#[derive(Debug)]
struct Member {
    place: Place,
    id: String,
    /// `None` while the member is not running.
    pid: Option<u32>,
    stop_request: watch::Sender<StopRequest>,
    stopping: bool,
    /// Number of consecutive early exits.
    early_exits: u32,
}

impl Processes {
    /// Registers the members without starting them.
    pub(crate) fn new(
        program: PathBuf,
        environment: Vec<(String, String)>,
        places: impl IntoIterator<Item = Place>,
    ) -> Self {
        let mut processes = Self { program, environment, tasks: JoinSet::new(), members: BTreeMap::new() };
        places.into_iter().for_each(|place| processes.add(place));
        processes
    }

    /// Registers a member without starting it.
    pub(crate) fn add(&mut self, place: Place) {
        let stop_request = watch::channel(StopRequest::Nothing).0;
        let number = place.number;
        let member = Member { place, id: String::new(), pid: None, stop_request, stopping: false, early_exits: 0 };
        self.members.insert(number, member);
    }

    /// Returns the members that are not being stopped, ordered by number.
    pub(crate) fn places(&self) -> Vec<Place> {
        let staying = self.members.values().filter(|member| !member.stopping);
        staying.map(|member| member.place.clone()).collect()
    }

    pub(crate) fn set_id(&mut self, number: u16, id: String) {
        if let Some(member) = self.members.get_mut(&number) {
            member.id = id;
        }
    }

    /// Returns the current content for `dev.json`.
    pub(crate) fn dev_file(&self, tls: Option<&Tls>) -> DevFile {
        let members = self.members.values().map(|member| DevMember {
            name: member.place.name.clone(),
            id: member.id.clone(),
            pid: member.pid,
            client_address: member.place.client_address.clone(),
            client_url: tls.map(|_| format!("https://{}", member.place.client_address)),
            admin_address: member.place.admin_address.clone(),
            peer_address: member.place.peer_address.clone(),
            data: member.place.data.clone(),
        });
        let (ca, token_file) = tls.map(|tls| (tls.ca.clone(), tls.token_file.clone())).unzip();
        DevFile { members: members.collect(), ca, token_file }
    }

    /// Starts a member.
    pub(crate) fn start(&mut self, number: u16) -> Result<(), Failure> {
        let Some(member) = self.members.get_mut(&number) else { return Ok(()) };
        let place = &member.place;
        let failed = |error: io::Error| Failure::system(format!("{} can't be started", place.name), &error);
        let log = open_log(&place.log).map_err(failed)?;
        fs::create_dir_all(&place.data).map_err(failed)?;
        let child = command(&self.program, place, log);
        let child =
            child.and_then(|mut command| command.envs(self.environment.iter().cloned()).spawn()).map_err(failed)?;
        let pid = child.id().unwrap_or_default();
        member.pid = Some(pid);
        member.stopping = false;
        member.stop_request.send_replace(StopRequest::Nothing);
        let stop_request = member.stop_request.subscribe();
        self.tasks.spawn(async move {
            let started = Instant::now();
            let status = supervise(child, stop_request).await;
            Event::Exited(Exited { number, pid, status, uptime: started.elapsed() })
        });
        Ok(())
    }

    /// Stops a member without restarting it. [`Event::Stopped`] follows when it has exited.
    pub(crate) fn stop(&mut self, number: u16) {
        let Some(member) = self.members.get_mut(&number).filter(|member| !member.stopping) else { return };
        member.stopping = true;
        if member.pid.is_none() {
            self.tasks.spawn(async move { Event::Stopped(number) });
            return;
        }
        member.stop_request.send_replace(StopRequest::Terminate);
    }

    /// Forgets a member that has stopped.
    pub(crate) fn remove(&mut self, number: u16) {
        self.members.remove(&number);
    }

    /// Returns a member's place and id.
    pub(crate) fn member(&self, number: u16) -> Option<(&Place, &str)> {
        self.members.get(&number).map(|member| (&member.place, member.id.as_str()))
    }

    /// Schedules a restart: immediately after a healthy run, otherwise with exponential backoff.
    pub(crate) fn start_later(&mut self, ended: &Exited) {
        if let Some(member) = self.members.get_mut(&ended.number).filter(|_| ended.uptime >= HEALTHY) {
            member.early_exits = 0;
        }
        self.start_later_after_failure(ended.number);
    }

    /// Schedules a restart with backoff.
    pub(crate) fn start_later_after_failure(&mut self, number: u16) {
        let Some(member) = self.members.get_mut(&number) else { return };
        let exits = member.early_exits;
        member.early_exits += 1;
        let doubled = MIN_BACKOFF * 2_u32.pow(exits.saturating_sub(1).min(10));
        let wait = if exits == 0 { Duration::ZERO } else { doubled.min(MAX_BACKOFF) };
        self.tasks.spawn(async move {
            sleep(wait).await;
            Event::Due(number)
        });
    }

    /// Waits for the next event. Stays pending if no member is running or scheduled.
    pub(crate) async fn event(&mut self) -> Event {
        loop {
            let event = match self.tasks.join_next().await {
                Some(Ok(event)) => event,
                Some(Err(_)) => continue,
                None => std::future::pending().await,
            };
            let (Event::Exited(Exited { number, .. }) | Event::Stopped(number) | Event::Due(number)) = event;
            let Some(member) = self.members.get_mut(&number) else { continue };
            match event {
                Event::Exited(ended) => {
                    member.pid = None;
                    return if member.stopping { Event::Stopped(number) } else { Event::Exited(ended) };
                }
                // Do not restart a member that is being stopped.
                Event::Due(_) if member.stopping => {}
                event => return event,
            }
        }
    }

    /// Waits for the first member to exit, which is an error during startup. One with a damaged volume starts again, empty.
    pub(crate) async fn first_exit(&mut self) -> Failure {
        loop {
            let Event::Exited(ended) = self.event().await else { continue };
            let Some(member) =
                self.members.get_mut(&ended.number).filter(|it| it.early_exits == 0 && is_marked(&it.place))
            else {
                return self.startup_failure(&ended);
            };
            member.early_exits += 1;
            eprintln!("{}", self.exit_message(&ended, false));
            if let Err(failure) = self.start(ended.number) {
                return failure;
            }
        }
    }

    /// Returns the error for a member that exited during startup, with the end of its log.
    pub(crate) fn startup_failure(&self, ended: &Exited) -> Failure {
        let Some((place, _)) = self.member(ended.number) else {
            return Failure::Refused("a member exited".to_owned());
        };
        let last = last_lines(&place.log).map(|line| format!("\n  | {line}"));
        Failure::Refused(format!(
            "{} can't be started: it exited with {}. Its log is `{}`{}",
            place.name,
            status_text(&ended.status),
            place.log.display(),
            last.collect::<String>()
        ))
    }

    /// Returns the message for a member that exited unexpectedly.
    pub(crate) fn exit_message(&self, ended: &Exited, no_restart: bool) -> String {
        let Some((place, _)) = self.member(ended.number) else { return String::new() };
        let next = if no_restart {
            "not restarting it (--no-restart). To start it, press Ctrl-C and run `annulus dev` again"
        } else if is_marked(place) {
            "its volume is damaged, so it restarts empty, and keeps the old files in a folder `quarantine-N`"
        } else {
            "restarting it"
        };
        format!(
            "{} (pid {}) exited with {}; {next}. Log: {}",
            place.name,
            ended.pid,
            status_text(&ended.status),
            place.log.display()
        )
    }

    /// Stops all members with SIGTERM. Sends SIGKILL after ten seconds, or as soon as `force` completes.
    pub(crate) async fn end(mut self, force: impl Future<Output = ()>) {
        let request = |what| {
            for member in self.members.values() {
                member.stop_request.send_replace(what);
            }
        };
        request(StopRequest::Terminate);
        let all_ended = async { while self.tasks.join_next().await.is_some() {} };
        tokio::pin!(all_ended, force);
        tokio::select! {
            () = &mut all_ended => return,
            () = &mut force => {}
        }
        request(StopRequest::Kill);
        all_ended.await;
    }
}

/// Whether the member has marked its volume as damaged (see docs/storage.md).
fn is_marked(member: &Place) -> bool {
    member.data.join("damaged").exists()
}

fn command(program: &Path, member: &Place, log: File) -> io::Result<Command> {
    let mut command = Command::new(program);
    // Members inherit shared settings such as ANNULUS_LOG_LEVEL, but not per-member settings.
    for setting in ["CONFIG", "ZONE", "CLIENT_ADVERTISE", "ADMIN_ADVERTISE", "PEER_ADVERTISE"] {
        command.env_remove(format!("ANNULUS_{setting}"));
    }
    command.arg("node").arg("--name").arg(&member.name).arg("--data").arg(&member.data);
    command.arg("--client-listen").arg(&member.client_address).arg("--admin-listen").arg(&member.admin_address);
    command.arg("--peer-listen").arg(&member.peer_address).arg("--log-format").arg("text").arg("--exit-with-stdin");
    if !member.zone.is_empty() {
        command.arg("--zone").arg(&member.zone);
    }
    // Unless the user chose otherwise, set a damaged volume aside and rejoin as a new member.
    if std::env::var_os("ANNULUS_ON_DAMAGE").is_none() {
        command.env("ANNULUS_ON_DAMAGE", "quarantine");
    }
    // The log is a file, not a terminal.
    command.env("NO_COLOR", "1");
    command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
    command.process_group(0).kill_on_drop(true);
    Ok(command)
}

/// Waits for a process to exit, and terminates it on request.
async fn supervise(mut child: Child, mut stop_request: watch::Receiver<StopRequest>) -> io::Result<ExitStatus> {
    // The member exits when its stdin closes, and `Child::wait` would close it.
    let _stdin = child.stdin.take();
    tokio::select! {
        status = child.wait() => return status,
        _ = stop_request.wait_for(|stop_request| *stop_request >= StopRequest::Terminate) => {}
    }
    // The child has not been reaped, so its process id cannot have been reused.
    if let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
        // The process may have just exited.
        let _ = kill_process(pid, Signal::TERM);
    }
    tokio::select! {
        ended = timeout(EXIT_TIMEOUT, child.wait()) => if let Ok(status) = ended { return status },
        _ = stop_request.wait_for(|stop_request| *stop_request == StopRequest::Kill) => {}
    }
    child.start_kill()?;
    child.wait().await
}

/// Opens a log for appending. Rotates it first if it is too large.
fn open_log(path: &Path) -> io::Result<File> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    if fs::metadata(path).is_ok_and(|metadata| metadata.len() > LOG_LIMIT) {
        fs::rename(path, path.with_extension("old"))?;
    }
    File::options().append(true).create(true).open(path)
}

/// Returns the last five lines of a log, or nothing if it is unreadable.
fn last_lines(path: &Path) -> impl Iterator<Item = String> {
    let read = || {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(4096)))?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        io::Result::Ok(text)
    };
    let text = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let skipped = lines.len().saturating_sub(5);
    lines.into_iter().skip(skipped)
}

fn status_text(status: &io::Result<ExitStatus>) -> String {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}{}", signal_name(signal)),
            (None, None) => status.to_string(),
        },
        Err(error) => format!("an unknown status ({error})"),
    }
}

fn signal_name(signal: i32) -> &'static str {
    match signal {
        2 => " (SIGINT)",
        6 => " (SIGABRT)",
        9 => " (SIGKILL)",
        11 => " (SIGSEGV)",
        15 => " (SIGTERM)",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_log_is_rotated_and_its_tail_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node-1").join("log");
        open_log(&path).unwrap();
        fs::write(&path, (0..9).map(|line| format!("line {line}\n")).collect::<String>()).unwrap();
        assert_eq!(last_lines(&path).collect::<Vec<_>>(), ["line 4", "line 5", "line 6", "line 7", "line 8"]);
        File::options().write(true).open(&path).unwrap().set_len(LOG_LIMIT + 1).unwrap();
        assert_eq!(open_log(&path).unwrap().metadata().unwrap().len(), 0);
        assert!(path.with_extension("old").exists());
        assert_eq!(last_lines(&folder.path().join("none")).count(), 0);
    }
}
