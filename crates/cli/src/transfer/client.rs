//! A pipelining client that outlasts faults: it reconnects, changes to another node, and repeats requests.

use std::io::{self, ErrorKind};
use std::thread;
use std::time::{Duration, Instant};

use ringkv_base::health::Survey;

use super::endpoint::{Endpoint, Role, override_client_settings};
use super::{failure, progress, with_advice};
use crate::Failure;
use crate::connection::{Access, Connection, Reply, Request};
use crate::membership::{SURVEY_TIMEOUT, block_on};
use crate::status::survey;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Nearly all of a lease is left for the requests that follow, which may be large.
const LEASE_RENEWAL: Duration = Duration::from_secs(1);
/// The token with which all imports pass the lock that one of them has taken.
pub(super) const IMPORT_TOKEN: &[u8] = b"1";

/// Growing pauses between attempts, for a period from the first failure on.
pub(super) struct Backoff {
    period: Duration,
    first_failure: Option<Instant>,
}

impl Backoff {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, first_failure: None }
    }

    /// Waits for the next attempt, or gives up.
    pub(super) fn pause(&mut self, reason: &str) -> Result<(), Failure> {
        let elapsed = self.first_failure.map_or(Duration::ZERO, |first| first.elapsed());
        if elapsed >= self.period {
            return Err(failure(format!("{reason}; gave up after {} s (--retry-for)", self.period.as_secs())));
        }
        if self.first_failure.is_none() {
            self.first_failure = Some(Instant::now());
            progress::note(format!("{reason}; trying again"));
        }
        thread::sleep(elapsed.clamp(PAUSE_MIN, PAUSE_MAX));
        Ok(())
    }
}

/// The cluster that is written or saved.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) addresses: Vec<String>,
    /// False if the address is the default one.
    pub(super) is_named: bool,
    pub(super) access: Access,
    pub(super) retry_period: Duration,
    /// Whether its connections pass the lock of an import.
    pub(super) is_importing: bool,
}

impl Target {
    /// The same with all members that answer, for work that has to outlive the node that was named.
    pub(super) fn with_members(&self) -> Result<Self, Failure> {
        let mut all = self.clone();
        all.addresses.extend(self.survey()?.reports.into_keys().filter(|address| !self.addresses.contains(address)));
        Ok(all)
    }

    pub(super) fn survey(&self) -> Result<Survey, Failure> {
        block_on(async { Ok(survey(&self.addresses, &self.access, SURVEY_TIMEOUT).await) })
    }

    pub(super) fn connect(&self) -> Result<Client, Failure> {
        let endpoint =
            |address: &String| Endpoint { address: address.clone(), access: self.access.clone(), role: Role::Node };
        let restore_token = self.is_importing.then(|| IMPORT_TOKEN.to_vec());
        let connected = Client::connect(self.addresses.iter().map(endpoint).collect(), self.retry_period)
            .map(|client| Client { restore_token, ..client });
        if self.is_named {
            return connected;
        }
        // During a migration, the default port is usually that of Redis.
        let checked = connected.and_then(|mut client| match client.call(0, &[b"QUORUM"])?.error_code() {
            Some("ERR") => Err(failure(format!("{} is not a node of ringkv", client.address()))),
            _ => Ok(client),
        });
        checked.map_err(|failure| with_advice(failure, "Name a node with --addr, or the cluster's file with --config."))
    }
}

pub(super) struct Client {
    /// The first one is in use.
    endpoints: Vec<Endpoint>,
    retry_period: Duration,
    read_quorum: Option<i64>,
    /// The token of a restore, and when the connection in use has last shown it.
    restore_token: Option<Vec<u8>>,
    leased_at: Option<Instant>,
    /// A connection on which no reply is outstanding, and the database that it has selected.
    idle: Option<(Connection, u64)>,
    /// Whether `OOM` is an error that passes. It is for writes that are known to fit.
    pub(super) waits_for_memory: bool,
    /// How often requests had to be sent again.
    pub(super) retries: u64,
    /// The last `TRYAGAIN` that the latest requests got. A node that says so is there and has its quorums.
    pub(super) obstacle: Option<String>,
}

impl Client {
    /// Connects to the first endpoint that answers. Each is tried once, so that a mistake is reported at once.
    pub(super) fn connect(mut endpoints: Vec<Endpoint>, retry_period: Duration) -> Result<Self, Failure> {
        let mut reasons = Vec::new();
        for _ in 0..endpoints.len() {
            match endpoints[0].connect() {
                Ok(connection) => {
                    return Ok(Self {
                        endpoints,
                        retry_period,
                        read_quorum: None,
                        restore_token: None,
                        leased_at: None,
                        idle: Some((connection, 0)),
                        waits_for_memory: false,
                        retries: 0,
                        obstacle: None,
                    });
                }
                Err(error) => reasons.push(format!("{}: {error}", endpoints[0].address)),
            }
            endpoints.rotate_left(1);
        }
        Err(failure(format!("cannot connect to {}", reasons.join(", or to "))))
    }

    pub(super) fn address(&self) -> &str {
        &self.endpoints[0].address
    }

    /// The server that is in use.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoints[0]
    }

    pub(super) fn retry_period(&self) -> Duration {
        self.retry_period
    }

    /// The failure for a reply to `command` that is not the expected one.
    pub(super) fn unexpected(&self, command: &str, reply: &Reply) -> Failure {
        failure(format!("{command} at {}: {}", self.address(), reply.problem()))
    }

    /// Makes all further reads ask N - W + 1 replicas, of which one has each acknowledged write. Returns false if the
    /// server is not a node of ringkv.
    pub(super) fn raise_read_quorum(&mut self) -> Result<bool, Failure> {
        let reply = self.call(0, &[b"QUORUM"])?;
        if let Reply::Array(parts) = &reply
            && let [_, _, _, Reply::Integer(write), _, Reply::Integer(replicas)] = parts[..]
        {
            self.read_quorum = Some(replicas - write + 1);
            self.idle = None;
            return Ok(true);
        }
        if reply.problem().starts_with("ERR") { Ok(false) } else { Err(self.unexpected("QUORUM", &reply)) }
    }

    /// Lets all further requests pass the lock of the restore with this token.
    pub(super) fn use_restore_token(&mut self, token: Vec<u8>) {
        self.restore_token = Some(token);
    }

    /// Whether no other client uses the keys. An import's token does not say so, since it outlasts the lock.
    pub(super) fn has_restore_token(&self) -> bool {
        self.restore_token.as_ref().is_some_and(|token| token != IMPORT_TOKEN)
    }

    /// Makes each further request give up after one attempt.
    pub(super) fn stop_retrying(&mut self) {
        self.retry_period = Duration::ZERO;
    }

    /// Sends a command once. After a fault, the next one goes to another node.
    pub(super) fn attempt(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        let address = self.address().to_owned();
        let replies = self.run_once(0, &[Request::new(words)]).remove(0);
        let reply = replies.ok_or_else(|| failure(format!("{address} has not answered")))?.remove(0);
        if let Some(text) = reply.transient_error() {
            self.change_node();
            return Err(failure(format!("{address}: {text}")));
        }
        Ok(reply)
    }

    /// Makes the next request go to another node.
    pub(super) fn change_node(&mut self) {
        self.idle = None;
        self.endpoints.rotate_left(1);
    }

    /// Whether the server has a database with this number.
    pub(super) fn has_database(&mut self, database: u64) -> Result<bool, Failure> {
        if database == 0 {
            return Ok(true);
        }
        let reply = self.call(0, &[b"SELECT", database.to_string().as_bytes()])?;
        match reply.error() {
            Some(text) if text.starts_with("ERR") => Ok(false),
            Some(_) => Err(self.unexpected("SELECT", &reply)),
            None => {
                self.idle = self.idle.take().map(|(connection, _)| (connection, database));
                Ok(true)
            }
        }
    }

    /// The reply to a command that may be repeated.
    pub(super) fn call(&mut self, database: u64, words: &[&[u8]]) -> Result<Reply, Failure> {
        self.call_with(database, Request::new(words))
    }

    /// The last reply to a request that may be repeated.
    pub(super) fn call_with(&mut self, database: u64, request: Request) -> Result<Reply, Failure> {
        let mut reply = Reply::Null;
        self.run(database, &[request], |_, mut replies| {
            reply = replies.swap_remove(replies.len() - 1);
            Ok(())
        })?;
        Ok(reply)
    }

    /// For each request, whether all its commands are denied. A locked cluster answers `LOADING` to the others, so no error is repeated.
    pub(super) fn are_denied(&mut self, requests: &[Request]) -> Result<Vec<bool>, Failure> {
        let is_denied = |replies: Vec<Reply>| replies.iter().all(|reply| reply.error_code() == Some("NOPERM"));
        let mut backoff = Backoff::new(self.retry_period);
        loop {
            if let Some(denied) = self.run_once(0, requests).into_iter().map(|replies| replies.map(is_denied)).collect()
            {
                return Ok(denied);
            }
            backoff.pause("the cluster has not said what the user may do")?;
            // This fails at once if another restore has taken the lock.
            self.call(0, &[b"PING"])?;
        }
    }

    /// Sends requests that may be repeated in any order, until each has replies without a transient error. These are
    /// passed to `handle` as they arrive, with the index of the request.
    pub(super) fn run(
        &mut self,
        database: u64,
        requests: &[Request],
        mut handle: impl FnMut(usize, Vec<Reply>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut pending: Vec<usize> = (0..requests.len()).collect();
        let mut backoff = Backoff::new(self.retry_period);
        self.obstacle = None;
        while !pending.is_empty() {
            let mut connection = self.send(database, pending.iter().map(|&index| &requests[index]));
            let mut reason = String::new();
            for index in std::mem::take(&mut pending) {
                let Some(replies) = receive(&mut connection, &requests[index]) else {
                    pending.push(index);
                    continue;
                };
                match replies.iter().find_map(|reply| self.passing_error(reply)) {
                    Some(text) => {
                        reason = format!("{}: {text}", self.address());
                        if replies.iter().any(|reply| reply.error_code() == Some("TRYAGAIN")) {
                            self.obstacle = Some(text.to_owned());
                        }
                        pending.push(index);
                    }
                    None => handle(index, replies)?,
                }
            }
            match connection {
                Ok(connection) if pending.is_empty() => {
                    self.idle = Some((connection, database));
                    break;
                }
                Ok(_) => {}
                Err(error) => {
                    reason = format!("{}: {error}", self.address());
                    if error.kind() == ErrorKind::PermissionDenied {
                        return Err(failure(reason));
                    }
                }
            }
            backoff.pause(&reason)?;
            self.retries += 1;
            // A node without a quorum may be cut off from the others, so the next one is tried in this case too.
            self.endpoints.rotate_left(1);
        }
        Ok(())
    }

    /// The error in a reply, if it may pass by itself. The target of an export also refuses writes for a moment during a failover.
    fn passing_error<'r>(&self, reply: &'r Reply) -> Option<&'r str> {
        let is_failing_over =
            self.endpoint().role == Role::Destination && matches!(reply.error_code(), Some("READONLY" | "NOREPLICAS"));
        let lacks_memory = self.waits_for_memory && reply.error_code() == Some("OOM");
        if is_failing_over || lacks_memory { reply.error() } else { reply.transient_error() }
    }

    /// Sends requests that must not be repeated. Where the replies are `None`, the outcome is unknown.
    pub(super) fn run_once(&mut self, database: u64, requests: &[Request]) -> Vec<Option<Vec<Reply>>> {
        let mut connection = self.send(database, requests);
        let replies = requests.iter().map(|request| receive(&mut connection, request)).collect();
        match connection {
            Ok(connection) => self.idle = Some((connection, database)),
            Err(error) => {
                progress::note(format!("{}: {error}", self.address()));
                self.endpoints.rotate_left(1);
            }
        }
        replies
    }

    /// Sends the requests, and returns the connection on which their replies will come.
    fn send<'a>(&mut self, database: u64, requests: impl IntoIterator<Item = &'a Request>) -> io::Result<Connection> {
        let (mut connection, selected) = match self.idle.take() {
            Some(idle) => idle,
            None => {
                self.leased_at = None;
                (self.reconnect()?, 0)
            }
        };
        if let Some(token) = &self.restore_token
            && self.leased_at.is_none_or(|time| time.elapsed() >= LEASE_RENEWAL)
        {
            self.leased_at = Some(Instant::now());
            connection.require(&[b"CAPTURE", b"RESTORE", b"USE", token])?;
        }
        // SELECT is not pipelined: if it failed, the requests would go to the wrong database.
        if selected != database {
            connection.require(&[b"SELECT", database.to_string().as_bytes()])?;
        }
        connection.send(requests)?;
        Ok(connection)
    }

    fn reconnect(&self) -> io::Result<Connection> {
        let mut connection = self.endpoints[0].connect()?;
        if let Some(quorum) = self.read_quorum {
            override_client_settings(&mut connection)?;
            connection.require(&[b"QUORUM", b"READ", quorum.to_string().as_bytes()])?;
        }
        Ok(connection)
    }
}

/// The replies to a request. If the connection fails, the error takes its place.
fn receive(connection: &mut io::Result<Connection>, request: &Request) -> Option<Vec<Reply>> {
    let open = connection.as_mut().ok()?;
    let replies: io::Result<_> = (0..request.commands).map(|_| open.receive_for(request)).collect();
    replies.map_err(|error| *connection = Err(error)).ok()
}
