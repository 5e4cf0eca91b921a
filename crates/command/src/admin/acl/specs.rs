//! The specifications of ACL, and of the command by which nodes share their users.

use crate::catalog::common::LOADING_STALE;
use crate::catalog::spec::{Argument, CommandId, CommandSpec, Flags, Group};

const NOSCRIPT: Flags = LOADING_STALE.union(Flags::NOSCRIPT);
const USERNAME: Argument = Argument::string("username");

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Acl, "acl", -2, "Groups the commands on users.")
        .documented(Group::Server, "6.0.0", "That of the subcommand")
        .subcommands(SUBCOMMANDS),
    CommandSpec::new(CommandId::RUsers, "rusers", -2, "Merges or returns changes of users.")
        .documented(Group::Internal, "0.2.0", "O(N) for N changes")
        .flags(Flags::INTERNAL)
        .arguments(&[Argument::word("get", "GET").optional(), Argument::string("changes")]),
];

const SUBCOMMANDS: &[CommandSpec] = &[
    command(CommandId::AclCat, "acl|cat", -2, "Lists the categories, or the commands of one.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::string("categoryname").optional()]),
    command(CommandId::AclDelUser, "acl|deluser", -3, "Deletes users on all nodes.").arguments(&[USERNAME.multiple()]),
    command(CommandId::AclDryRun, "acl|dryrun", -4, "Tells whether a user may make a request.")
        .documented(Group::Server, "7.0.0", "O(N) for N arguments")
        .arguments(&[USERNAME, Argument::string("command"), Argument::string("arg").optional().multiple()]),
    command(CommandId::AclGenPass, "acl|genpass", -2, "Returns a random password.")
        .flags(NOSCRIPT)
        .arguments(&[Argument::integer("bits").optional()]),
    command(CommandId::AclGetUser, "acl|getuser", 3, "Returns the rules of a user.").arguments(&[USERNAME]),
    CommandSpec::new(CommandId::AclHelp, "acl|help", 2, "Lists the subcommands of ACL.")
        .documented(Group::Server, "6.0.0", "O(1)")
        .flags(LOADING_STALE),
    command(CommandId::AclList, "acl|list", 2, "Returns all users with their rules."),
    command(CommandId::AclLog, "acl|log", -2, "Returns or forgets what this node has denied.").arguments(&[
        Argument::one_of("operation", &[Argument::integer("count"), Argument::word("reset", "RESET")]).optional(),
    ]),
    command(CommandId::AclSave, "acl|save", 2, "Confirms that the users are in the node's directory."),
    command(CommandId::AclSetUser, "acl|setuser", -3, "Creates or changes a user on all nodes.")
        .arguments(&[USERNAME, Argument::string("rule").optional().multiple()]),
    command(CommandId::AclUsers, "acl|users", 2, "Returns the names of all users."),
    command(CommandId::AclWhoAmI, "acl|whoami", 2, "Returns the name of the connection's user.").flags(NOSCRIPT),
];

/// A subcommand, which is for administrators unless it gets other flags.
const fn command(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Server, "6.0.0", "At most O(N) for N users and rules")
        .flags(NOSCRIPT.union(Flags::ADMIN))
}
