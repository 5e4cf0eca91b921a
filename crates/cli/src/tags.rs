//! `ringkv tags`: lists and changes the rules that give names a hash tag.

use std::path::Path;

use clap::{Args, ValueEnum};

use super::membership::{ChangeArguments, ask, block_on, members};
use super::output::{Failure, print};

/// Arguments of `ringkv tags`.
#[derive(Args, Debug)]
pub(crate) struct TagsArguments {
    /// What to do with the rules [default: list them]
    #[arg(requires = "rules")]
    action: Option<Action>,
    /// A library (bullmq, celery, rq or sidekiq), or TAG=PREFIX,PREFIX where !PREFIX is an exception and @LIBRARY stands for the
    /// prefixes of that. To drop a rule, name its tag
    #[arg(value_name = "RULE")]
    rules: Vec<String>,
    /// A tag to drop in the same step, so that its prefixes can get another one
    #[arg(long, value_name = "TAG", requires = "action")]
    replace: Vec<String>,
    /// Only say which keys would move, what memory they need, and how long their clients would wait
    #[arg(long, requires = "action")]
    dry_run: bool,
    /// Refuse the change if its pause is expected to be longer [default: 3]
    #[arg(long, value_name = "SECONDS", requires = "action",
          value_parser = |text: &str| text.strip_suffix('s').unwrap_or(text).parse::<u32>())]
    max_pause: Option<u32>,
    /// Even if that takes a node above its maxmemory
    #[arg(long, requires = "action")]
    anyway: bool,
    #[command(flatten)]
    cluster: ChangeArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Action {
    Add,
    Drop,
}

impl TagsArguments {
    pub(super) fn run(self, config: Option<&Path>) -> Result<(), Failure> {
        let (seeds, access) = self.cluster.target(config)?;
        let address = block_on(async { Ok(members(seeds, &access).await.remove(0)) })?;
        let show = |words: &[String]| {
            let text = block_on(ask(&address, &access, "TAGS", words))?;
            if text.is_empty() { Ok(()) } else { print(&format!("{text}\n")) }
        };
        let verb = match self.action {
            None => return show(&[]).and_then(|()| show(&["ADVICE".to_owned()])),
            Some(Action::Add) => "ADD",
            Some(Action::Drop) => "DROP",
        };
        let options = (self.replace.into_iter().map(|tag| ("DROP", tag)))
            .chain(self.rules.into_iter().map(|rule| (verb, rule)))
            .chain(self.max_pause.map(|seconds| ("MAXPAUSE", seconds.to_string())));
        let mut words: Vec<_> = options.flat_map(|(option, value)| [option.to_owned(), value]).collect();
        words.extend(self.anyway.then(|| "ANYWAY".to_owned()));
        show(&[&words[..], &["DRYRUN".to_owned()]].concat())?;
        if self.dry_run {
            return print("nothing was changed, since this is a dry run\n");
        }
        self.cluster.run("TAGS", &words, config)
    }
}
