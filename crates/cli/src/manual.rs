//! Shell completions and the man page, made from the declaration of the command line.

use std::io::{self, Write};

use clap::CommandFactory;
use clap_complete::Shell;
use clap_mangen::Man;

use super::Cli;

/// The completion script for `shell`.
pub(super) fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "ringkv", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// One man page for the server and all subcommands, in roff.
pub(super) fn man_page() -> io::Result<String> {
    let mut command = Cli::command().disable_help_subcommand(true);
    command.build();
    let (man, mut page) = (Man::new(command.clone()), Vec::new());
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    write_command(&command, &mut page)?;
    for subcommand in command.get_subcommands() {
        let mut sections = Vec::new();
        write_command(subcommand, &mut sections)?;
        writeln!(page, ".SH \"RINGKV {}\"", subcommand.get_name().to_uppercase())?;
        page.extend(String::from_utf8_lossy(&sections).replace("\n.SH ", "\n.SS ").bytes());
    }
    Ok(String::from_utf8_lossy(&page).into_owned())
}

fn write_command(command: &clap::Command, page: &mut Vec<u8>) -> io::Result<()> {
    let man = Man::new(command.clone());
    man.render_synopsis_section(page)?;
    man.render_description_section(page)?;
    man.render_options_section(page)?;
    if command.get_after_help().is_some() {
        man.render_extra_section(page)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_know_the_options_of_the_server_and_of_subcommands() {
        for text in [completions(Shell::Bash), completions(Shell::Zsh), man_page().unwrap().replace("\\-", "-")] {
            assert!(text.contains("--tls-port") && text.contains("--watch"), "{text}");
        }
    }
}
