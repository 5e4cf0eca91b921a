//! Reads a redis.conf as the settings of a single node, and names the directives that have no meaning here. Directives on the
//! command line are read in the same way.

mod data_of_redis;
mod directives;
mod files;
mod users;

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ringkv_base::config::{LoadedConfig, SaveRules, Setting, Source, decode};

use super::setting_flags::TLS_PORT;
use data_of_redis::DataOfRedis;
use directives::Unread;
use files::{lines, read_file};

pub(super) use directives::is_directive;
pub(super) use files::{STANDARD_INPUT, locate, split};
pub(super) use users::read_acl_file;

/// How deeply files may include each other.
const INCLUDE_DEPTH_MAX: usize = 8;
/// How many lines may get a warning of their own. A file with more is hardly a redis.conf.
const WARNINGS_MAX: usize = 1000;

/// The content of a redis.conf.
#[derive(Debug)]
pub(super) struct RedisConf {
    pub(super) config: LoadedConfig,
    pub(super) arguments: Arguments,
    /// The files that `aclfile` names. They are read once `dir` is final.
    pub(super) acl_files: Vec<PathBuf>,
    pub(super) data_of_redis: DataOfRedis,
    /// What differs from Redis, for the operator.
    pub(super) warnings: Vec<String>,
    ignored: BTreeSet<String>,
    /// The files that have been read, with those that they include.
    files: Vec<PathBuf>,
}

/// The directives that a node without a cluster.toml otherwise takes as arguments.
#[derive(Debug, Default)]
pub(super) struct Arguments {
    pub(super) bind: Option<IpAddr>,
    pub(super) port: Option<u16>,
    pub(super) tls_port: Option<u16>,
}

impl RedisConf {
    /// Reads `files` in their order. An error names the file and the line, but no value, which may be a password.
    pub(super) fn load(files: &[&Path]) -> Result<Self, String> {
        Self::parse(&files.iter().map(|&file| Ok((file, read_file(file)?))).collect::<Result<Vec<_>, String>>()?)
    }

    /// As [`Self::load`], for files with these bytes.
    pub(super) fn parse(files: &[(&Path, impl AsRef<[u8]>)]) -> Result<Self, String> {
        let mut conf = Self::new(LoadedConfig::default());
        files.iter().try_for_each(|(file, bytes)| conf.read(bytes.as_ref(), file, 0))?;
        Ok(conf.with_ignored_listed())
    }

    /// Applies the directives of a command line, each a name and its values, to `config`. An error names no value.
    pub(super) fn of_flags(config: LoadedConfig, directives: &[Vec<String>]) -> Result<Self, String> {
        let mut conf = Self::new(config);
        directives.iter().try_for_each(|words| conf.read_directive(words, Place::CommandLine, 0))?;
        Ok(conf.with_ignored_listed())
    }

    /// Finds the files that the directives name. `dir` is that of a flag or a variable, which outranks a directive.
    pub(super) fn with_files_located(mut self, dir: Option<PathBuf>) -> Self {
        let dir = dir.or_else(|| self.config.server.dir.clone());
        for file in self.config.server.tls_files_mut().chain(&mut self.acl_files) {
            *file = locate(file, dir.as_deref(), &self.files, &mut self.warnings);
        }
        self
    }

    fn new(config: LoadedConfig) -> Self {
        Self {
            config,
            arguments: Arguments::default(),
            acl_files: Vec::new(),
            data_of_redis: DataOfRedis::default(),
            warnings: Vec::new(),
            ignored: BTreeSet::new(),
            files: Vec::new(),
        }
    }

    fn with_ignored_listed(mut self) -> Self {
        if !self.ignored.is_empty() {
            let names: Vec<&str> = self.ignored.iter().map(String::as_str).collect();
            self.warnings.push(format!("these directives have no meaning here and are ignored: {}", names.join(", ")));
        }
        self
    }

    fn read(&mut self, bytes: &[u8], file: &Path, depth: usize) -> Result<(), String> {
        self.files.push(file.to_owned());
        // A file in another encoding, such as Latin-1, is good as long as only its comments show that.
        let text = decode(bytes);
        for (number, line) in (1..).zip(lines(text.as_deref().map_or(bytes, str::as_bytes))) {
            let place = Place::Line(file, number);
            self.read_directive(&split(line).map_err(|why| format!("{place}: {why}"))?, place, depth)?;
        }
        Ok(())
    }

    fn read_directive(&mut self, words: &[String], place: Place<'_>, depth: usize) -> Result<(), String> {
        let Some((name, values)) = words.split_first() else { return Ok(()) };
        let error = |why: &str| format!("{place}: {why}");
        match (name.to_ascii_lowercase().as_str(), values) {
            ("include", [other]) if !other.is_empty() => self.include(Path::new(other), place, depth),
            ("include", _) => Err(error("write the path of exactly one file")),
            (name, _) => match self.apply(name, values, place).map_err(|why| error(&format!("`{name}`: {why}")))? {
                Directive::Read => Ok(()),
                Directive::Unread(verdict) => {
                    let shown = match place {
                        Place::Line(_, number) if depth == 0 => format!("line {number}"),
                        Place::Line(..) | Place::CommandLine => place.to_string(),
                    };
                    self.pass_over(name, verdict, &shown).map_err(|why| error(&why))
                }
            },
        }
    }

    fn include(&mut self, file: &Path, place: Place<'_>, depth: usize) -> Result<(), String> {
        if depth == INCLUDE_DEPTH_MAX {
            return Err(format!("{place}: files include each other too deeply; remove the cycle"));
        }
        let file = locate(file, self.config.server.dir.as_deref(), &self.files, &mut self.warnings);
        self.read(&read_file(&file)?, &file, depth + 1)
    }

    /// Notes a directive at `place` that is not read, or refuses it.
    fn pass_over(&mut self, name: &str, verdict: Unread, place: &str) -> Result<(), String> {
        match verdict {
            Unread::Harmless => drop(self.ignored.insert(name.escape_debug().to_string())),
            Unread::Warned(_) if self.warnings.len() >= WARNINGS_MAX => {
                return Err(format!("more than {WARNINGS_MAX} lines would be ignored; is this a redis.conf?"));
            }
            Unread::Warned(warning) => self.warnings.push(format!("{place}: {warning}")),
            Unread::Refused(error) => return Err(error),
        }
        Ok(())
    }

    /// Gives a setting the `values` of its directive `name`.
    fn set(&mut self, setting: &Setting, name: &str, values: &[String]) -> Result<(), String> {
        let value = if setting.kind.has_words() { values.join(" ") } else { only_value(values)?.to_owned() };
        let value = setting.kind.clamped(name, &value, &mut self.warnings).unwrap_or(value);
        setting.set(&mut self.config, value.as_bytes(), Source::Directive)?;
        // With `port 0` it decides the address of the node.
        if setting.key == TLS_PORT {
            self.arguments.tls_port = Some(self.config.server.tls_port.unwrap_or(0));
        }
        Ok(())
    }

    fn apply(&mut self, name: &str, values: &[String], place: Place<'_>) -> Result<Directive, String> {
        let arguments = &mut self.arguments;
        let value = only_value(values);
        match name {
            "bind" => {
                let (first, others) = values.split_first().ok_or("write an address")?;
                arguments.bind = Some(bind_address(first)?);
                self.warnings.extend(unused_addresses(others));
            }
            "port" => arguments.port = Some(number(value?)?),
            "stop-writes-on-bgsave-error" if switch(value?)? => {}
            "stop-writes-on-bgsave-error" => {
                self.warnings
                    .push(format!("`{name} no` is not offered: without a log, a failed snapshot stops writes"));
            }
            "aclfile" => self.acl_files.extend(Some(value?).filter(|path| !path.is_empty()).map(PathBuf::from)),
            "user" => {
                let declaration = users::Declaration::of(values)?;
                let user = match place {
                    Place::Line(file, number) => declaration.at(Some(file), number),
                    Place::CommandLine => declaration.at(None, 0),
                };
                users::declare(user, &mut self.config.cluster.users)?;
            }
            "dbfilename" => self.data_of_redis.snapshot = value?.into(),
            "appendfilename" => self.data_of_redis.log = value?.into(),
            "appenddirname" => self.data_of_redis.log_directory = value?.into(),
            _ if let Some(setting) = Setting::of_directive(name) => self.set(setting, name, values)?,
            _ => return Ok(Directive::Unread(directives::judge(name, values))),
        }
        Ok(Directive::Read)
    }
}

/// Where a directive stands.
#[derive(Clone, Copy)]
enum Place<'a> {
    Line(&'a Path, usize),
    CommandLine,
}

impl Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(file, number) => write!(f, "{}:{number}", file.display()),
            Self::CommandLine => f.write_str("the command line"),
        }
    }
}

/// Whether these settings make Redis keep its data in its working directory, unless `dir` names another.
pub(super) fn asks_for_disk(appendonly: Option<bool>, save: Option<&SaveRules>) -> bool {
    appendonly == Some(true) || save.is_some_and(|rules| !rules.0.is_empty())
}

/// The warning for the addresses of `bind` behind the first, if there are any.
pub(super) fn unused_addresses(others: &[impl Borrow<str>]) -> Option<String> {
    (!others.is_empty()).then(|| format!("only the first address of `bind` is used, not {}", others.join(" ")))
}

/// Whether ringkv has a use for a directive.
enum Directive {
    Read,
    Unread(Unread),
}

fn number<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{error}; write a whole number"))
}

fn only_value(values: &[String]) -> Result<&str, &'static str> {
    match values {
        [value] => Ok(value),
        _ => Err("write exactly one value"),
    }
}

fn switch(text: &str) -> Result<bool, &'static str> {
    let is_on = text.eq_ignore_ascii_case("yes");
    (is_on || text.eq_ignore_ascii_case("no")).then_some(is_on).ok_or("write yes or no")
}

/// An address of `bind`, where a `-` marks one that the machine may lack.
pub(super) fn bind_address(text: &str) -> Result<IpAddr, &'static str> {
    let address = match text.trim_start_matches('-') {
        "*" => "0.0.0.0",
        "::*" => "::",
        name if name.eq_ignore_ascii_case("localhost") => "127.0.0.1",
        address => address,
    };
    address.parse().map_err(|_| "write an IP address")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Loads `text`, in which `SELF` stands for the file's own path.
    fn load(text: &str) -> Result<RedisConf, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text.replace("SELF", file.path().to_str().unwrap())).unwrap();
        RedisConf::load(&[file.path()])
    }

    #[test]
    fn directives_are_read_as_redis_reads_them() {
        let text = "# it's a comment\r\nPORT 1\nport 2\nbind * -::*\nrequirepass \"a \\x41#\"\nmaxmemory 1kb\n\
                    save 1 1\nsave ''\nsave 900 1\nsave 60 5\nuser app on >pw\nhz 10\nmasterauth sesame";
        let RedisConf { config: LoadedConfig { cluster, server }, arguments, warnings, .. } = load(text).unwrap();
        assert_eq!((arguments.port, arguments.bind), (Some(2), Some([0; 4].into())));
        assert_eq!(server.save.unwrap().to_string(), "900 1 60 5");
        assert_eq!((server.requirepass.unwrap().reveal(), server.maxmemory), ("a A#", 1024));
        assert_eq!(cluster.users[0].rules.reveal(), "on >pw");
        assert!(warnings[0].ends_with("not -::*"), "{warnings:?}");
        assert!(warnings.last().unwrap().ends_with("ignored: hz, masterauth"), "{warnings:?}");
    }

    #[test]
    fn mistakes_are_reported_with_their_line_and_without_their_value() {
        for (line, part) in [
            ("requirepass open sesame", "exactly one value"),
            ("requirepass \"sesame", "quotes"),
            ("user app \">sesame nopass\"", "SHA-256"),
            ("databases 0", "from 1 to "),
            ("appendonly maybe", "yes or no"),
            ("save 60", "pairs"),
            ("[cluster]", "--config"),
            ("include SELF", "cycle"),
            ("include a b", "exactly one file"),
            ("requirepas sesame", "write `requirepass`"),
            ("REQUIREPASS=sesame", "write `requirepass`"),
        ] {
            let error = load(&format!("\n{line}")).unwrap_err();
            assert!(error.contains(":2: ") && error.contains(part) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn the_password_is_found_behind_a_comment_with_any_line_end_and_encoding() {
        for end in files::LINE_ENDS {
            let text = format!("# caf\u{e9}{end}requirepass sesame{end}port 1\n\u{feff}maxmemroy 1");
            let marked = format!("\u{feff}{text}");
            let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
            let latin1 = [b"# \xe9", text.as_bytes()].concat();
            for bytes in
                [text.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes), &latin1]
            {
                let conf = RedisConf::parse(&[(Path::new("redis.conf"), bytes)]).unwrap();
                assert_eq!(conf.config.server.requirepass.unwrap().reveal(), "sesame", "{end:?}");
                assert!(conf.warnings[0].starts_with("line 4: `maxmemroy`"), "{end:?}: {:?}", conf.warnings);
            }
        }
    }

    #[test]
    fn each_unknown_or_weighty_directive_has_a_warning_of_its_own() {
        let warnings =
            load("hz 10\ndaemonize yes\nloadmodule m.so\ntls-protocols TLSv1.2\ntimeuot 5").unwrap().warnings;
        let starts =
            ["line 2: `daemonize`", "line 3: `loadmodule`", "line 4: `tls-protocols`", "line 5: `timeuot`", "these"];
        assert_eq!(warnings.len(), starts.len(), "{warnings:?}");
        assert!(warnings.iter().zip(starts).all(|(warning, start)| warning.starts_with(start)), "{warnings:?}");
    }
}
