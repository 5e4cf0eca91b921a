//! Which requests of a connection wait during CLIENT PAUSE.

use ringkv_base::codec::Request;
use ringkv_lua::ScriptDigest;

use crate::catalog::spec::CommandId;
use crate::catalog::table;
use crate::server::Server;

use super::pause::PauseScope;
use super::state::SessionState;

impl PauseScope {
    /// Whether `request` has to wait: the pause applies to its command, and is one of all commands or
    /// the request may write.
    #[cold]
    pub fn holds(self, request: &Request<'_>, server: &Server, state: &SessionState) -> bool {
        self.applies_to(request) && (self == Self::All || may_write(&request.args().collect::<Vec<_>>(), server, state))
    }
}

/// Whether a command may write or publish. A script may, unless this node knows that it has the flag `no-writes`.
fn may_write(args: &[&[u8]], server: &Server, state: &SessionState) -> bool {
    let Ok(spec) = table::resolve(args.iter().copied()) else { return false };
    let script_may_write = |source: &[u8]| !ringkv_lua::flags(source).is_ok_and(|flags| flags.no_writes);
    match spec.id {
        CommandId::Exec => state
            .transaction
            .as_ref()
            .is_some_and(|transaction| transaction.commands().any(|args| may_write(&args, server, state))),
        CommandId::Eval => script_may_write(args[1]),
        CommandId::EvalSha => {
            let source = ScriptDigest::parse(args[1]).and_then(|digest| server.scripts.get(digest));
            source.as_deref().is_none_or(script_may_write)
        }
        CommandId::FCall => server.libraries.find(args[1]).is_none_or(|found| !found.function().flags.no_writes),
        _ => spec.has_effect(),
    }
}
