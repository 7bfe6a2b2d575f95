//! One call: as many attempts as are safe, allowed and in time.

use std::time::Duration;

use annulus_types::UnknownCause;
use http::header::{HeaderName, HeaderValue};
use http::uri::Authority;
use http::{Method, StatusCode};
use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};

use crate::answer_memory::AnswerMemory;
use crate::directory::{Directory, Place, Table};
use crate::transport::{Answer, CLUSTER, Failure, Message, Transport};
use crate::verdict::{Doubt, MAX_TLS_ROUNDS, Safety, Trouble, Verdict, judge, settles};
use crate::{Error, missing_leader};

/// The first wait between two rounds of attempts; each next one is twice as long.
const FIRST_WAIT: Duration = Duration::from_millis(10);
/// The longest such wait, unless a node asks for a longer one.
const LONGEST_WAIT: Duration = Duration::from_millis(500);
/// How often the ring is looked at during a longer wait: a new leader ends it.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// An attempt that may be repeated gets this part of the call's time, so that a member that hangs does not use up all.
const ATTEMPT_SHARE: u32 = 4;
/// No further round begins when less than this part of the call's time is left. Its answer would probably come too late, and the
/// outcome of a write that was certainly refused would become unknown.
const LEAST_SHARE: u32 = 20;

const IDEMPOTENCY_KEY: &str = "idempotency-key";
pub(crate) const IDEMPOTENCY_AGE: &str = "idempotency-age";

/// Completes a message for an attempt that may take so long.
pub(crate) type Complete<'a> = dyn Fn(&mut Message, Duration) + Sync + 'a;

/// What is called for.
pub(crate) struct Call<'a> {
    pub(crate) place: Place<'a>,
    pub(crate) message: Message,
    /// For a message that says how much time is left.
    pub(crate) complete: Option<&'a Complete<'a>>,
    pub(crate) safety: Safety,
    /// How long it may take. The time in which bodies make progress does not count.
    pub(crate) time: Duration,
    /// How long one attempt may take; `None`: all of the time, or a share of it if the call may be repeated.
    pub(crate) patience: Option<Duration>,
    /// How many requests it may send.
    pub(crate) max_attempts: u32,
    /// For its answers.
    pub(crate) room: AnswerMemory,
}

/// How far a call has come.
#[derive(Debug)]
struct Course {
    began: Instant,
    deadline: Instant,
    /// When the last round of attempts may begin.
    last_round: Instant,
    attempts: u32,
    waits: u32,
    /// Who has been asked since the last wait.
    asked: Vec<Authority>,
    /// Failed TLS handshakes since the last wait.
    tls_failures: usize,
    /// Consecutive rounds in which every handshake failed.
    tls_rounds: u32,
    /// Who was taken for the key's leader when somebody was asked last.
    leader: Option<Authority>,
    /// Why an earlier attempt may have happened.
    doubt: Option<Doubt>,
    last: String,
    trouble: Trouble,
    /// What the last attempt was answered with, if that was that it can't be done now.
    refusal: Option<Answer>,
}

/// A call without a response that reports the outcome.
#[derive(Debug, Clone)]
pub(crate) struct Unanswered {
    pub(crate) error: Error,
    /// Why the outcome is unknown, if it is.
    pub(crate) cause: Option<UnknownCause>,
}

impl From<Error> for Unanswered {
    fn from(error: Error) -> Self {
        Self { error, cause: None }
    }
}

#[derive(Debug)]
struct GaveUp {
    unanswered: Unanswered,
    /// The refusal that the error tells of, word for word, if a node gave one.
    refusal: Option<Answer>,
}

/// What to do between two attempts.
enum Next {
    Ask,
    Wait(Option<Duration>),
}

/// Says how long ago the message was first sent, so that a store that has forgotten it does not do it again. What came through a sidecar
/// may already have an age. One in another form than ours stays as it is.
fn add_age(message: &mut Message, age: Duration) {
    let earlier_ms = match message.headers.get(IDEMPOTENCY_AGE) {
        None => 0,
        Some(value) => {
            let digits = value.to_str().ok().and_then(|value| value.strip_suffix("ms"));
            let Some(earlier_ms) = digits.and_then(|digits| digits.parse::<u64>().ok()) else { return };
            earlier_ms
        }
    };
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(earlier_ms).max(1);
    let value = HeaderValue::try_from(format!("{age_ms}ms")).expect("digits and letters are visible ASCII");
    message.headers.insert(HeaderName::from_static(IDEMPOTENCY_AGE), value);
}

impl Call<'_> {
    /// Makes the call. An answer that comes back is one that says what happened.
    pub(crate) async fn run(&self, transport: &Transport, directory: &Directory) -> Result<Answer, Unanswered> {
        self.ended(transport, directory).await.map_err(|gave_up| self.explained(gave_up.unanswered, directory))
    }

    /// Makes the call for somebody who reads answers himself: what comes back may also be the last refusal of a node that
    /// could not do it, or of one that others were in the way of.
    pub(crate) async fn relay(&self, transport: &Transport, directory: &Directory) -> Result<Answer, Unanswered> {
        self.ended(transport, directory).await.or_else(|gave_up| {
            let GaveUp { unanswered, refusal } = *gave_up;
            refusal.ok_or_else(|| self.explained(unanswered, directory))
        })
    }

    /// Names a missing leader as the reason: it explains why the last attempt failed.
    fn explained(&self, unanswered: Unanswered, directory: &Directory) -> Unanswered {
        let Unanswered { error, cause } = unanswered;
        let missing = || missing_leader::explain(&*directory.current()?, &directory.reach, self.place);
        let error = match error {
            error if error.is_tls_failure() => error,
            Error::Unavailable { overloaded: false, attempts, reason } => {
                Error::Unavailable { overloaded: false, attempts, reason: missing().unwrap_or(reason) }
            }
            Error::OutcomeUnknown { reason } => match missing() {
                Some(missing) => Error::OutcomeUnknown { reason: format!("{reason}; {missing}") },
                None => Error::OutcomeUnknown { reason },
            },
            error => error,
        };
        Unanswered { error, cause }
    }

    async fn ended(&self, transport: &Transport, directory: &Directory) -> Result<Answer, Box<GaveUp>> {
        let mut course = Course::new(self.time);
        loop {
            let table = directory.table(course.deadline).await.map_err(|error| course.end(error))?;
            let Some(address) = directory.choose(&table, self.place, &course.asked).await else {
                self.wait(directory, &table, &mut course, None).await?;
                continue;
            };
            // A wait, or a request for the ring, can take longer than planned.
            let is_rejected_write = self.safety != Safety::Read && course.attempts > 0 && course.doubt.is_none();
            if is_rejected_write && Instant::now() >= course.last_round {
                return Err(course.give_up());
            }
            course.attempts += 1;
            if course.attempts > 1 {
                directory.count_retry();
            }
            course.leader = self.leader(&table);
            let until = self.attempt_deadline(course.deadline);
            let age = course.doubt.as_ref().map(|_| course.began.elapsed());
            let sent = self.attempt(transport, &table, &address, until, age).await;
            if sent.is_ok() {
                // Its bodies made progress, or it would have failed.
                course.extend(Instant::now().saturating_duration_since(until));
            }
            let next = match self.judge(sent) {
                Verdict::Answered(answer) => {
                    self.learn(directory, &table, &address, &answer);
                    return self.finish(course, answer);
                }
                Verdict::Elsewhere(reason) => {
                    directory.reach.mark_down(&address);
                    course.note(&address, &reason, Trouble::Away);
                    self.after_loss(directory, &table, &mut course, address).await?
                }
                Verdict::TlsFailed(reason) => course.after_tls_failure(directory, address, &reason),
                Verdict::NotSent(reason) => {
                    course.note(&address, &reason, Trouble::OpenFiles);
                    Next::Wait(None)
                }
                Verdict::Unknown(Doubt { reason, cause }) => {
                    directory.reach.mark_down(&address);
                    course.note(&address, &reason, Trouble::Away);
                    course.doubt.get_or_insert_with(|| Doubt { reason: format!("{address}: {reason}"), cause });
                    let next = self.after_loss(directory, &table, &mut course, address).await?;
                    if !self.safety.repeatable() {
                        return Err(course.give_up());
                    }
                    next
                }
                Verdict::Later { reason, after, trouble, answer } => {
                    directory.reach.mark_up(&address);
                    course.note(&address, &reason, trouble);
                    course.refusal = Some(answer).filter(|answer| answer.lack.is_none());
                    course.asked.push(address);
                    match trouble {
                        Trouble::Away => self.after_refusal(directory, &table, &mut course, after).await?,
                        Trouble::Overloaded | Trouble::Conflict | Trouble::OpenFiles => Next::Wait(after),
                    }
                }
            };
            if course.attempts >= self.max_attempts || Instant::now() >= course.deadline {
                return Err(course.give_up());
            }
            if let Next::Wait(after) = next {
                self.wait(directory, &table, &mut course, after).await?;
            }
        }
    }

    /// A GET fails if its body did not fit in memory. For other methods, the status is the result.
    fn finish(&self, mut course: Course, answer: Answer) -> Result<Answer, Box<GaveUp>> {
        match answer.lack {
            Some(lack) if self.message.method == Method::GET => Err(course.end(lack.error(course.attempts))),
            _ => course.settle(self.safety, answer),
        }
    }

    /// Stores what an answer says about the ring.
    fn learn(&self, directory: &Directory, table: &Table, address: &Authority, answer: &Answer) {
        directory.reach.mark_up(address);
        if let Some(epoch) = answer.epoch() {
            directory.saw_epoch(epoch, address);
        }
        if let (Place::Leader(key), Some(leader)) = (self.place, answer.leader()) {
            table.saw_leader(key, leader);
        }
    }

    fn judge(&self, sent: Result<Answer, Failure>) -> Verdict {
        match sent {
            // The request itself names another store than the endpoints belong to.
            Ok(answer)
                if answer.status == StatusCode::MISDIRECTED_REQUEST && self.message.headers.contains_key(CLUSTER) =>
            {
                Verdict::Answered(answer)
            }
            // The store has sent its ring with TLS, so this is probably temporary.
            Err(Failure::PlainResponse) => {
                Verdict::Elsewhere("it has too many connections, or no longer uses TLS".to_owned())
            }
            sent => judge(self.safety, sent),
        }
    }

    async fn attempt(
        &self,
        transport: &Transport,
        table: &Table,
        to: &Authority,
        deadline: Instant,
        age: Option<Duration>,
    ) -> Result<Answer, Failure> {
        let age = age.filter(|_| self.message.headers.contains_key(IDEMPOTENCY_KEY));
        if self.complete.is_none() && age.is_none() {
            return transport.send_with(to, &self.message, Some(&table.cluster), deadline, &self.room).await;
        }
        let mut message = self.message.clone();
        if let Some(complete) = self.complete {
            complete(&mut message, deadline.saturating_duration_since(Instant::now()));
        }
        if let Some(age) = age {
            add_age(&mut message, age);
        }
        transport.send_with(to, &message, Some(&table.cluster), deadline, &self.room).await
    }

    /// A member was lost: the ring may have changed, and somebody else may know the way.
    async fn after_loss(
        &self,
        directory: &Directory,
        table: &Table,
        course: &mut Course,
        lost: Authority,
    ) -> Result<Next, Box<GaveUp>> {
        course.asked.push(lost);
        directory.refresh(table, course.deadline).await.map_err(|error| course.end(error))?;
        Ok(Next::Ask)
    }

    /// A node did not do it now: if another one leads by now, that one is asked at once; otherwise the node's wish to be
    /// left alone is respected, because whoever else is asked would only forward to the same leader.
    async fn after_refusal(
        &self,
        directory: &Directory,
        table: &Table,
        course: &mut Course,
        after: Option<Duration>,
    ) -> Result<Next, Box<GaveUp>> {
        let new = self.new_leader(directory, table, course).await?;
        let unasked = new.is_some_and(|leader| !course.asked.contains(&leader));
        Ok(if unasked { Next::Ask } else { Next::Wait(after) })
    }

    /// The key's leader, as far as is known.
    fn leader(&self, table: &Table) -> Option<Authority> {
        let Place::Leader(key) = self.place else { return None };
        table.leader_address(key).cloned()
    }

    /// Looks at the ring again; the key's leader, if it is not who it was taken for before.
    async fn new_leader(
        &self,
        directory: &Directory,
        table: &Table,
        course: &mut Course,
    ) -> Result<Option<Authority>, Box<GaveUp>> {
        let refreshed = directory.refresh(table, course.deadline).await.map_err(|error| course.end(error))?;
        let leader = refreshed.and_then(|refreshed| self.leader(&refreshed));
        Ok(leader.filter(|leader| Some(leader) != course.leader.as_ref()))
    }

    /// Waits before the next round of attempts. A wait that a node asked for ends early when somebody else leads: it
    /// was for the old leader that the node spoke.
    async fn wait(
        &self,
        directory: &Directory,
        table: &Table,
        course: &mut Course,
        after: Option<Duration>,
    ) -> Result<(), Box<GaveUp>> {
        let until = course.next_round(after)?;
        while until - Instant::now() > LOOK_INTERVAL {
            sleep(LOOK_INTERVAL).await;
            if course.trouble == Trouble::Away && self.new_leader(directory, table, course).await?.is_some() {
                return Ok(());
            }
        }
        sleep_until(until).await;
        Ok(())
    }

    fn attempt_deadline(&self, deadline: Instant) -> Instant {
        let share =
            if self.safety.repeatable() && self.max_attempts > 1 { self.time / ATTEMPT_SHARE } else { self.time };
        deadline.min(Instant::now() + self.patience.unwrap_or(share))
    }
}

impl Course {
    fn new(time: Duration) -> Self {
        let began = Instant::now();
        let deadline = began + time;
        Self {
            began,
            deadline,
            last_round: deadline - time / LEAST_SHARE,
            attempts: 0,
            waits: 0,
            asked: Vec::new(),
            tls_failures: 0,
            tls_rounds: 0,
            leader: None,
            doubt: None,
            last: "no time was left to ask".to_owned(),
            trouble: Trouble::Away,
            refusal: None,
        }
    }

    /// Adds time in which a body made progress.
    fn extend(&mut self, by: Duration) {
        self.deadline += by;
        self.last_round += by;
    }

    fn note(&mut self, address: &Authority, reason: &str, trouble: Trouble) {
        self.last = format!("{address}: {reason}");
        self.trouble = trouble;
        self.refusal = None;
    }

    fn after_tls_failure(&mut self, directory: &Directory, address: Authority, reason: &str) -> Next {
        directory.reach.mark_down(&address);
        self.note(&address, reason, Trouble::Away);
        self.tls_failures += 1;
        self.asked.push(address);
        Next::Ask
    }

    /// When the next round of attempts begins. Gives up at once if too little time would be left for it.
    fn next_round(&mut self, after: Option<Duration>) -> Result<Instant, Box<GaveUp>> {
        let longest = (FIRST_WAIT * 2_u32.pow(self.waits.min(10))).min(LONGEST_WAIT);
        let jittered = longest.mul_f64(rand::rng().random_range(0.5..1.0));
        let after = after.unwrap_or_default();
        // Those that met are asked to wait for the same time, and should not meet again after it.
        let wait = if self.trouble == Trouble::Conflict { after + jittered } else { after.max(jittered) };
        let begin = Instant::now() + wait;
        let only_tls_failed = std::mem::take(&mut self.tls_failures) >= self.asked.len().max(1);
        self.tls_rounds = if only_tls_failed { self.tls_rounds + 1 } else { 0 };
        if begin >= self.last_round || self.tls_rounds >= MAX_TLS_ROUNDS {
            return Err(self.give_up());
        }
        self.waits += 1;
        self.asked.clear();
        Ok(begin)
    }

    /// The answer, if it says what became of the call as a whole.
    fn settle(mut self, safety: Safety, answer: Answer) -> Result<Answer, Box<GaveUp>> {
        let doubted = self.doubt.is_some();
        if !doubted || settles(safety, answer.status) { Ok(Answer { doubted, ..answer }) } else { Err(self.give_up()) }
    }

    /// The error that ends the call, unless an earlier attempt may have happened: then that is what there is to say.
    fn end(&mut self, error: Error) -> Box<GaveUp> {
        let unanswered = match self.doubt.take() {
            Some(Doubt { reason, cause }) => Unanswered { error: Error::OutcomeUnknown { reason }, cause: Some(cause) },
            None => error.into(),
        };
        Box::new(GaveUp { unanswered, refusal: None })
    }

    fn give_up(&mut self) -> Box<GaveUp> {
        let reason = std::mem::take(&mut self.last);
        let attempts = self.attempts;
        let refusal = self.refusal.take().filter(|_| self.doubt.is_none());
        let mut gave_up = self.end(match self.trouble {
            Trouble::Conflict => Error::TxnConflict { reason, attempts },
            trouble => Error::Unavailable { reason, overloaded: trouble == Trouble::Overloaded, attempts },
        });
        gave_up.refusal = refusal;
        gave_up
    }
}
