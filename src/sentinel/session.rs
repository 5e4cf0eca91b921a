//! The commands of the Sentinel port, and the state of one connection to it. Nothing here sees a socket.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::redis_version::RedisVersion;
use ringkv_command::errors::CommandError;
use ringkv_command::{hex_node_id, parse_protocol, printable, write_pong};

use super::guards::{Origin, is_unrestricted};
use super::monitor::Monitor;
use super::names::{Name, Views};
use super::replies::{self, Fields};
use super::subscriptions::{Kind, Subscriptions};
use super::view::{Address, Endpoint, View};

const NO_SUCH_MASTER: &str = "ERR No such master with that name";
const NO_MASTER: &str = "MASTERDOWN this node knows of no node that is ready; ask another Sentinel";
const FAILOVER_NEEDS_LOGIN: &str = "NOAUTH SENTINEL FAILOVER needs a login as a user of the data port";
const FAILOVER_NOT_PERMITTED: &str = "NOPERM SENTINEL FAILOVER needs a user with all permissions";

type Served = Result<(), CommandError>;

/// A command, or a subcommand such as `sentinel|master`.
struct Command {
    name: &'static str,
    /// How many arguments may follow its name.
    arguments: RangeInclusive<usize>,
    access: Access,
    serve: fn(&mut Session<'_>, &[&[u8]]) -> Served,
}

/// Who may use a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Clients that have authenticated, except subscribers in RESP2.
    Normal,
    /// Those, too.
    Subscribers,
    /// Also clients that have not authenticated, but no subscribers in RESP2.
    Login,
}

/// As whom a client has logged in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Login {
    Missing,
    /// The client is no user, at a port that needs no password.
    Anonymous,
    /// A user of the data port who may not do everything there.
    Limited,
    Unlimited,
}

impl Login {
    fn of_user(is_unlimited: bool) -> Self {
        if is_unlimited { Self::Unlimited } else { Self::Limited }
    }
}

/// What a client has shown of how it reads SENTINEL MASTERS.
///
/// Ray has no name for its master. It sends INFO SENTINEL to tell a Sentinel from a server, then SENTINEL MASTERS, and gives up unless
/// that has exactly one row. redis-py looks for its name among the rows, and sends no INFO by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caller {
    Unknown,
    /// Its last command was INFO SENTINEL, which has told it of one master.
    ExpectsOneMaster,
    /// It has named its library, as redis-py does and Ray does not. An application may send INFO on such a connection.
    Library,
}

const ANY: usize = usize::MAX;

#[expect(clippy::redundant_closure_for_method_calls, reason = "a method is bound to one lifetime of the session")]
const COMMANDS: &[Command] = &[
    command("auth", 1..=ANY, Access::Login, |session, args| session.auth(args)),
    command("hello", 0..=ANY, Access::Login, |session, args| session.hello(args)),
    command("ping", 0..=1, Access::Subscribers, |session, args| session.ping(args)),
    command("subscribe", 1..=ANY, Access::Subscribers, |session, args| session.subscribe(Kind::Channel, args)),
    command("psubscribe", 1..=ANY, Access::Subscribers, |session, args| session.subscribe(Kind::Pattern, args)),
    command("unsubscribe", 0..=ANY, Access::Subscribers, |session, args| session.unsubscribe(Kind::Channel, args)),
    command("punsubscribe", 0..=ANY, Access::Subscribers, |session, args| session.unsubscribe(Kind::Pattern, args)),
    command("info", 0..=ANY, Access::Normal, |session, args| session.info(args)),
    command("role", 0..=0, Access::Normal, |session, _| session.role()),
    command("client|id", 0..=0, Access::Normal, |session, _| session.client_id()),
    command("client|getname", 0..=0, Access::Normal, |session, _| session.client_name()),
    command("client|setname", 1..=1, Access::Normal, |session, args| {
        session.set_name(args[0]).and_then(|()| session.ok())
    }),
    command("client|setinfo", 2..=2, Access::Normal, |session, _| session.set_library()),
    // Libraries set up all their connections alike. This port has no keys to track, and evicts no client.
    command("client|tracking", 1..=ANY, Access::Normal, |session, args| session.accept_switch(args[0])),
    command("client|no-evict", 1..=1, Access::Normal, |session, args| session.accept_switch(args[0])),
    command("client|no-touch", 1..=1, Access::Normal, |session, args| session.accept_switch(args[0])),
    command("sentinel|ckquorum", 1..=1, Access::Normal, |session, args| session.check_quorum(args[0])),
    command("sentinel|failover", 1..=1, Access::Normal, |session, args| session.fail_over(args[0])),
    command("sentinel|get-master-addr-by-name", 1..=1, Access::Normal, |session, args| session.master_address(args[0])),
    command("sentinel|get-primary-addr-by-name", 1..=1, Access::Normal, |session, args| {
        session.master_address(args[0])
    }),
    command("sentinel|help", 0..=0, Access::Normal, |session, _| session.help("sentinel")),
    command("client|help", 0..=0, Access::Normal, |session, _| session.help("client")),
    command("sentinel|master", 1..=1, Access::Normal, |session, args| session.master(args[0])),
    command("sentinel|masters", 0..=0, Access::Normal, |session, _| session.masters()),
    command("sentinel|myid", 0..=0, Access::Normal, |session, _| session.my_id()),
    command("sentinel|primaries", 0..=0, Access::Normal, |session, _| session.masters()),
    command("sentinel|primary", 1..=1, Access::Normal, |session, args| session.master(args[0])),
    command("sentinel|replicas", 1..=1, Access::Normal, |session, args| session.replicas(args[0])),
    command("sentinel|sentinels", 1..=1, Access::Normal, |session, args| session.sentinels(args[0])),
    command("sentinel|slaves", 1..=1, Access::Normal, |session, args| session.replicas(args[0])),
];

const fn command(
    name: &'static str,
    arguments: RangeInclusive<usize>,
    access: Access,
    serve: fn(&mut Session<'_>, &[&[u8]]) -> Served,
) -> Command {
    Command { name, arguments, access, serve }
}

/// The command that `name` and `args` begin with, and the arguments after it.
fn resolve<'a>(name: &[u8], args: &'a [&'a [u8]]) -> Result<(&'static Command, &'a [&'a [u8]]), CommandError> {
    let is = |word: &[u8], known: &str| word.eq_ignore_ascii_case(known.as_bytes());
    let (command, args) = match ["client", "sentinel"].into_iter().find(|container| is(name, container)) {
        Some(container) => {
            let (word, args) = args.split_first().ok_or(CommandError::WrongArity(container))?;
            let found = subcommands(container).find(|(subcommand, _)| is(word, subcommand));
            (found.ok_or_else(|| CommandError::unknown_subcommand(container, word))?.1, args)
        }
        None => {
            let found = COMMANDS.iter().find(|command| is(name, command.name) && !command.name.contains('|'));
            (found.ok_or_else(|| CommandError::unknown_command(name, args.iter().copied()))?, args)
        }
    };
    command.arguments.contains(&args.len()).then_some((command, args)).ok_or(CommandError::WrongArity(command.name))
}

fn subcommands(container: &str) -> impl Iterator<Item = (&'static str, &'static Command)> {
    COMMANDS.iter().filter_map(move |command| Some((command.name.strip_prefix(container)?.strip_prefix('|')?, command)))
}

/// One connection to the Sentinel port.
pub(super) struct Session<'a> {
    pub(super) monitor: &'a Monitor,
    pub(super) origin: Origin,
    /// Its CLIENT ID.
    id: u64,
    endpoint: Endpoint,
    protocol: Protocol,
    login: Login,
    caller: Caller,
    name: String,
    subscriptions: Subscriptions,
    /// The view that the last events have led to.
    announced: Arc<Views>,
    /// Replies and messages that have not been sent.
    pub(super) out: Vec<u8>,
}

#[expect(clippy::unnecessary_wraps, reason = "all commands have one signature, whether they can fail or not")]
impl<'a> Session<'a> {
    pub(super) fn new(monitor: &'a Monitor, id: u64, endpoint: Endpoint) -> Self {
        Self {
            monitor,
            origin: Origin { is_local: endpoint.host.is_loopback(), uses_tls: endpoint.uses_tls },
            id,
            endpoint,
            protocol: Protocol::default(),
            login: if monitor.server.settings.sentinel_requirepass.is_none() {
                Login::Anonymous
            } else {
                Login::Missing
            },
            caller: Caller::Unknown,
            name: String::new(),
            subscriptions: Subscriptions::default(),
            announced: monitor.views(),
            out: Vec::new(),
        }
    }

    /// Serves a request, and says whether the connection stays open.
    pub(super) fn serve(&mut self, name: &[u8], args: &[&[u8]]) -> ControlFlow<()> {
        // A website may be sending commands through a browser, in the body of an HTTP request.
        if name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:") {
            return ControlFlow::Break(());
        }
        if name.eq_ignore_ascii_case(b"QUIT") {
            reply::ok(&mut self.out);
            return ControlFlow::Break(());
        }
        if self.fails_handshake(name) {
            return ControlFlow::Break(());
        }
        if let Err(error) = self.run(name, args) {
            reply::error(&mut self.out, &error.to_string());
        }
        if self.caller != Caller::Library {
            let is_probe = name.eq_ignore_ascii_case(b"INFO")
                && matches!(args, [section] if section.eq_ignore_ascii_case(b"SENTINEL"));
            self.caller = if is_probe { Caller::ExpectsOneMaster } else { Caller::Unknown };
        }
        ControlFlow::Continue(())
    }

    /// Appends the messages about what has changed since the last call.
    pub(super) fn announce(&mut self) {
        let before = std::mem::replace(&mut self.announced, self.monitor.views());
        for event in self.announced.events_since(&before, self.master_name(), self.endpoint) {
            self.subscriptions.deliver(&event, self.protocol, &mut self.out);
        }
    }

    /// Whether a client tries the connection of a node that knows no master. Lettuce and Redisson stay with the first Sentinel
    /// that passes their handshake, and redis-py gives up at an error reply, but all ask the next one if the connection ends.
    /// Subscribers stay, to hear of the next master.
    fn fails_handshake(&self, name: &[u8]) -> bool {
        (name.eq_ignore_ascii_case(b"HELLO") || name.eq_ignore_ascii_case(b"PING"))
            && self.subscriptions.count() == 0
            && !self.monitor.views().configured.is_up
    }

    fn run(&mut self, name: &[u8], args: &[&[u8]]) -> Served {
        let (command, args) = resolve(name, args)?;
        if self.login == Login::Missing && command.access != Access::Login {
            return Err(CommandError::AuthenticationRequired);
        }
        if self.is_subscriber_in_resp2() && command.access != Access::Subscribers {
            return Err(CommandError::SubscriberContext(command.name));
        }
        (command.serve)(self, args)
    }

    fn auth(&mut self, args: &[&[u8]]) -> Served {
        match args {
            [password] if self.default_login(password) == Some(Login::Anonymous) => {
                Err(CommandError::NoPasswordConfigured)
            }
            [password] => self.authenticate(b"default", password),
            [user, password] => self.authenticate(user, password),
            _ => Err(CommandError::Syntax),
        }?;
        self.ok()
    }

    /// The login of `default`, which has the password of this port. Without one, it has those of the data port, and any
    /// other password is passed over: clients send the same login to all Sentinels.
    fn default_login(&self, password: &[u8]) -> Option<Login> {
        let server = &self.monitor.server;
        if let Some(required) = &server.settings.sentinel_requirepass {
            return required.matches(password).then_some(Login::Unlimited);
        }
        if server.users().is_open(b"default") {
            return Some(Login::Anonymous);
        }
        Some(server.users().verify(b"default", password).map_or(Login::Anonymous, Login::of_user))
    }

    /// All users but `default` are those of the data port.
    fn authenticate(&mut self, user: &[u8], password: &[u8]) -> Served {
        let server = &self.monitor.server;
        let login = if user == b"default" {
            self.default_login(password)
        } else if server.settings.sentinel_requirepass.is_some() && server.users().is_open(user) {
            // Anybody can log in as a user with `nopass`.
            None
        } else {
            server.users().verify(user, password).map(Login::of_user)
        };
        self.login = login.ok_or(CommandError::WrongPassword)?;
        Ok(())
    }

    fn hello(&mut self, args: &[&[u8]]) -> Served {
        let protocol = args.first().map_or(Ok(self.protocol), |version| parse_protocol(version))?;
        let mut options = args.get(1..).unwrap_or_default();
        while let [option, values @ ..] = options {
            options = match values {
                [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    self.authenticate(user, password).map(|()| rest)
                }
                [name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => self.set_name(name).map(|()| rest),
                _ => Err(CommandError::hello_option(option)),
            }?;
        }
        if self.login == Login::Missing {
            return Err(CommandError::HelloAuthenticationRequired);
        }
        self.protocol = protocol;
        reply::map(&mut self.out, protocol, 6);
        self.bulks(&["server", "redis", "version", &RedisVersion::reported().full_text(), "proto"]);
        reply::integer(&mut self.out, if protocol == Protocol::Resp2 { 2 } else { 3 });
        self.bulks(&["id"]);
        reply::count(&mut self.out, self.id);
        self.bulks(&["mode", "sentinel", "modules"]);
        reply::array(&mut self.out, 0);
        Ok(())
    }

    fn ping(&mut self, args: &[&[u8]]) -> Served {
        if !self.is_subscriber_in_resp2() {
            return write_pong(&[&[b"PING".as_slice()], args].concat(), &mut self.out);
        }
        reply::array(&mut self.out, 2);
        self.bulks(&["pong"]);
        reply::bulk(&mut self.out, args.first().copied().unwrap_or_default());
        Ok(())
    }

    fn subscribe(&mut self, kind: Kind, names: &[&[u8]]) -> Served {
        self.announce();
        self.subscriptions.add(kind, names, self.protocol, &mut self.out)
    }

    fn unsubscribe(&mut self, kind: Kind, names: &[&[u8]]) -> Served {
        self.subscriptions.remove(kind, names, self.protocol, &mut self.out);
        Ok(())
    }

    fn info(&mut self, sections: &[&[u8]]) -> Served {
        let text = replies::info(&self.monitor.server, &self.monitor.views().configured, self.endpoint, sections);
        self.bulks(&[&text]);
        Ok(())
    }

    fn role(&mut self) -> Served {
        reply::array(&mut self.out, 2);
        self.bulks(&["sentinel"]);
        reply::array(&mut self.out, 1);
        self.bulks(&[self.master_name()]);
        Ok(())
    }

    fn client_id(&mut self) -> Served {
        reply::count(&mut self.out, self.id);
        Ok(())
    }

    fn client_name(&mut self) -> Served {
        match self.name.as_bytes() {
            [] => reply::null(&mut self.out, self.protocol),
            name => reply::bulk(&mut self.out, name),
        }
        Ok(())
    }

    fn set_name(&mut self, name: &[u8]) -> Served {
        printable(name).ok_or(CommandError::ClientName)?.clone_into(&mut self.name);
        Ok(())
    }

    /// No list shows the library, but some clients take an error for a failed connection.
    fn set_library(&mut self) -> Served {
        self.caller = Caller::Library;
        self.ok()
    }

    fn accept_switch(&mut self, word: &[u8]) -> Served {
        let is_switch = word.eq_ignore_ascii_case(b"on") || word.eq_ignore_ascii_case(b"off");
        if is_switch { self.ok() } else { Err(CommandError::Syntax) }
    }

    fn help(&mut self, container: &str) -> Served {
        reply::array(&mut self.out, 1 + subcommands(container).count());
        reply::simple(
            &mut self.out,
            &format!("{} <subcommand> [<arg> ...]. Subcommands are:", container.to_uppercase()),
        );
        for (name, _) in subcommands(container) {
            reply::simple(&mut self.out, &name.to_uppercase());
        }
        Ok(())
    }

    /// While the master is down there is no address, so that the client asks another Sentinel: this node may be cut off.
    fn master_address(&mut self, name: &[u8]) -> Served {
        let Some(view) = self.discover(name).ok().filter(|view| view.is_up) else {
            reply::null_array(&mut self.out, self.protocol);
            return Ok(());
        };
        let Address { host, port } = self.endpoint.address_of(&view.master);
        reply::array(&mut self.out, 2);
        self.bulks(&[&host, &port.to_string()]);
        Ok(())
    }

    /// An error while the master is down, since node-redis asks another Sentinel only after one.
    fn master(&mut self, name: &[u8]) -> Served {
        let view = self.discover(name)?;
        if !view.is_up {
            return Err(CommandError::text(NO_MASTER));
        }
        Fields::of_master(&self.monitor.server, &String::from_utf8_lossy(name), &view, self.endpoint)
            .write(&mut self.out, self.protocol);
        Ok(())
    }

    /// Never an error, since redis-py asks no other Sentinel after one. It reads the flags.
    fn masters(&mut self) -> Served {
        let server = &self.monitor.server;
        let tags = server.replica.topology.tagging.rules.iter().map(|(tag, _)| Name::Tag(tag.to_owned()));
        let mut masters = Vec::new();
        let mut names = vec![Name::Configured];
        if self.caller != Caller::ExpectsOneMaster {
            names.extend(tags.chain(self.monitor.offers_spread().then_some(Name::Spread)));
        }
        for name in names {
            for spelling in name.spellings(self.master_name()) {
                masters.push(Fields::of_master(
                    server,
                    &spelling,
                    &self.monitor.discover(&name, self.endpoint.host),
                    self.endpoint,
                ));
            }
        }
        reply::array(&mut self.out, masters.len());
        for fields in masters {
            fields.write(&mut self.out, self.protocol);
        }
        Ok(())
    }

    /// None: every node says that it is a master, and clients refuse a replica that does.
    fn replicas(&mut self, name: &[u8]) -> Served {
        self.check_name(name)?;
        reply::array(&mut self.out, 0);
        Ok(())
    }

    fn sentinels(&mut self, name: &[u8]) -> Served {
        self.check_name(name)?;
        let view = &self.monitor.views().configured;
        reply::array(&mut self.out, view.sentinels.len());
        for sentinel in &*view.sentinels {
            Fields::of_sentinel(&self.monitor.server, sentinel, self.endpoint).write(&mut self.out, self.protocol);
        }
        Ok(())
    }

    fn my_id(&mut self) -> Served {
        self.bulks(&[&hex_node_id(self.monitor.server.node_config.id.as_str())]);
        Ok(())
    }

    fn check_quorum(&mut self, name: &[u8]) -> Served {
        self.check_name(name)?;
        let view = &self.monitor.views().configured;
        let usable = format!("{} usable Sentinels", 1 + view.sentinels.iter().filter(|other| other.is_up).count());
        if !view.is_up {
            return Err(CommandError::text(format!("NOQUORUM {usable}. This node knows of no node that is ready")));
        }
        reply::simple(&mut self.out, &format!("OK {usable}. Quorum and failover authorization can be reached"));
        Ok(())
    }

    fn fail_over(&mut self, name: &[u8]) -> Served {
        let tag = match self.check_name(name)? {
            Name::Configured => None,
            Name::Tag(tag) => Some(tag),
            Name::Spread => return Err(CommandError::text("ERR spread has no single master")),
        };
        // A failover closes connections of the data port, so it needs all permissions there.
        match self.login {
            Login::Unlimited => {}
            Login::Anonymous if is_unrestricted(&self.monitor.server.runtime_config) => {}
            Login::Anonymous | Login::Missing => return Err(CommandError::text(FAILOVER_NEEDS_LOGIN)),
            Login::Limited => return Err(CommandError::text(FAILOVER_NOT_PERMITTED)),
        }
        if !self.monitor.fail_over(tag.as_deref()) {
            return Err(CommandError::text("NOGOODSLAVE No suitable replica to promote"));
        }
        self.ok()
    }

    fn discover(&self, name: &[u8]) -> Result<View, CommandError> {
        Ok(self.monitor.discover(&self.check_name(name)?, self.endpoint.host))
    }

    fn check_name(&self, name: &[u8]) -> Result<Name, CommandError> {
        match str::from_utf8(name).ok().and_then(|name| Name::parse(name, self.master_name())) {
            Some(Name::Spread) if !self.monitor.offers_spread() => {
                Err(CommandError::text(format!("{NO_SUCH_MASTER}: spread needs read_quorum = 2")))
            }
            name => name.ok_or_else(|| CommandError::text(NO_SUCH_MASTER)),
        }
    }

    fn master_name(&self) -> &'a str {
        &self.monitor.server.settings.sentinel_master_name
    }

    fn is_subscriber_in_resp2(&self) -> bool {
        self.protocol == Protocol::Resp2 && self.subscriptions.count() > 0
    }

    fn ok(&mut self) -> Served {
        reply::ok(&mut self.out);
        Ok(())
    }

    fn bulks(&mut self, texts: &[&str]) {
        for text in texts {
            reply::bulk(&mut self.out, text.as_bytes());
        }
    }
}
