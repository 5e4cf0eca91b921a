//! `ringkv init`: writes all files of a cluster for production. Each run makes one new directory, which appears whole
//! or not at all.

mod certificates;
mod files;
mod identity;
mod instructions;
mod plan;

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{self, Path, PathBuf};

use clap::{ArgGroup, Args, value_parser};
use ringkv_base::config::ClusterConfig;

use super::output::{failure, warn};
use super::{Failure, print};
use certificates::Authority;
use files::Founding;
use identity::{AUTHORITY_KEY, CLUSTER, Identity, PLAN, TRUSTED, URL, random_text, read, unreadable};
use plan::{Host, Plan, parse_name, parse_tag};

/// With a number, the directory of a later run.
const UPDATE: &str = "update-";
/// A smaller limit was most likely meant in another unit.
const MAXMEMORY_MIN: u64 = 1 << 20;

/// Paths within a directory, with their texts.
type Files = Vec<(&'static str, String)>;

/// Arguments of `ringkv init`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("work").required(true).args(["hosts", "add", "renew"]))]
#[command(group = ArgGroup::new("later").args(["add", "renew"]).conflicts_with_all(["port", "http_port", "maxmemory", "data_dir", "standby_of"]))]
pub(crate) struct InitArguments {
    /// The addresses or names of three or more hosts, by which nodes and balancers reach them
    #[arg(value_name = "HOST[=ZONE]", value_parser = Host::parse)]
    hosts: Vec<Host>,
    /// Write the files for one more host of the cluster in --to
    #[arg(long, value_name = "HOST[=ZONE]", value_parser = Host::parse, conflicts_with = "balancers")]
    add: Option<Host>,
    /// Write a new certificate for the cluster in --to
    #[arg(long)]
    renew: bool,
    /// Prepare a standby for the cluster whose files are in this directory. It gets the same authority and passwords,
    /// so after a takeover applications need only its address
    #[arg(long, value_name = "DIR")]
    standby_of: Option<PathBuf>,
    /// The directory for the files
    #[arg(long, value_name = "DIR", default_value = "ringkv-cluster")]
    to: PathBuf,
    /// The memory for the keys of each node: at most 70 % of that of a host
    #[arg(long, value_name = "BYTES", default_value = "1gb")]
    maxmemory: String,
    /// A name or an address by which applications reach the balancer; may be repeated. It listens on IPv6 only if one
    /// is such an address [default: each application has its own, at 127.0.0.1]
    #[arg(long = "balancer", value_name = "HOST", value_parser = parse_name)]
    balancers: Vec<String>,
    /// The tag of a rule of `ringkv tags`. The balancer gets a further port that leads only to the nodes with its keys;
    /// may be repeated
    #[arg(long = "tag", value_name = "TAG", value_parser = parse_tag)]
    tags: Vec<String>,
    /// The port of the nodes. The balancer has the next one
    #[arg(long, default_value = "6379", value_parser = value_parser!(u16).range(1..65_535))]
    port: u16,
    /// The port of their dashboards and metrics
    #[arg(long, value_name = "PORT", default_value = "8001", value_parser = value_parser!(u16).range(1..))]
    http_port: u16,
    /// Where the nodes keep their data [default: /var/lib/ringkv; for loopback addresses, a directory in --to]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

impl InitArguments {
    pub(super) fn run(self) -> Result<(), Failure> {
        print(&if self.hosts.is_empty() { self.update()? } else { self.found()? })
    }

    fn found(self) -> Result<String, Failure> {
        let Self { hosts, to, maxmemory, balancers, tags, port, http_port, data_dir, standby_of, .. } = self;
        if hosts.len() < 3 {
            return Err(mistake("name at least three hosts, since fewer cannot go on when one fails"));
        }
        let Identity { authority, certificate: trusted, authority_name, passwords } =
            standby_of.as_deref().map_or_else(Identity::new, Identity::of_cluster)?;
        let mut plan = Plan {
            hosts,
            port,
            http_port,
            balancers,
            tags: Vec::new(),
            authority: authority_name,
            balancer_password: passwords.balancer,
            monitor_password: passwords.monitor,
        };
        plan.add_tags(tags);
        plan.check().map_err(mistake)?;
        warn(plan.warnings());
        let local = path::absolute(to.join("data")).map_err(failure)?;
        let default = if plan.is_local() { local.to_str() } else { Some("/var/lib/ringkv") };
        let data_directory =
            data_dir.as_deref().or(default).ok_or_else(|| mistake("that path is not UTF-8; add --data-dir"))?;
        let founding = Founding {
            secret: random_text()?,
            admin_password: passwords.admin,
            app_password: passwords.app,
            data_directory,
            maxmemory: &maxmemory,
        };
        let cluster = files::cluster(&plan, &founding);
        if ClusterConfig::parse(&cluster, CLUSTER)?.server.maxmemory < MAXMEMORY_MIN {
            return Err(mistake("--maxmemory is too small; write it with a unit, such as 4gb"));
        }
        let mut files = files_of(&plan, &authority, cluster, &trusted)?;
        let url = files::url(&plan, &founding.app_password) + "\n";
        files.extend([(AUTHORITY_KEY, authority.key()), ("application/ca.crt", trusted), (URL, url)]);
        write(&to, &files)?;
        let following = standby_of.map(|_| instructions::for_standby(&to)).unwrap_or_default();
        Ok(instructions::after_founding(&plan, &to, &maxmemory) + &instructions::pools(&plan, &to) + &following)
    }

    fn update(self) -> Result<String, Failure> {
        let number = |entry: io::Result<fs::DirEntry>| {
            entry.ok()?.file_name().to_str()?.strip_prefix(UPDATE)?.parse::<u32>().ok()
        };
        let last = fs::read_dir(&self.to).map_err(|error| unreadable(&self.to, error))?.filter_map(number).max();
        let path = last.map_or_else(|| self.to.clone(), |last| self.to.join(format!("{UPDATE}{last}"))).join(PLAN);
        let mut plan: Plan = serde_json::from_str(&read(&path)?).map_err(|error| unreadable(&path, error))?;
        plan.hosts.extend(self.add);
        plan.balancers.extend(self.balancers);
        plan.add_tags(self.tags);
        plan.check().map_err(mistake)?;
        warn(plan.warnings());
        let authority = Authority::new(&plan.authority, Some(&read(&self.to.join(AUTHORITY_KEY))?));
        let authority = authority.map_err(|error| unreadable(&self.to.join(AUTHORITY_KEY), error))?;
        let mut files = files_of(&plan, &authority, read(&self.to.join(CLUSTER))?, &read(&self.to.join(TRUSTED))?)?;
        files.extend((!self.renew).then(|| ("join.conf", files::join_unit(&plan))));
        let update = self.to.join(format!("{UPDATE}{}", last.unwrap_or(0).saturating_add(1)));
        write(&update, &files)?;
        let steps =
            if self.renew { instructions::after_renewal(&update) } else { instructions::after_adding(&plan, &update) };
        Ok(steps + &instructions::pools(&plan, &update))
    }
}

fn mistake(reason: impl std::fmt::Display) -> Failure {
    Failure::usage_error(format!("ringkv: {reason}"))
}

/// What each run writes. Each directory has all that one kind of machine needs.
fn files_of(plan: &Plan, authority: &Authority, cluster: String, trusted: &str) -> Result<Files, Failure> {
    let mut files = vec![
        (PLAN, serde_json::to_string_pretty(plan).map_err(failure)?),
        (CLUSTER, cluster),
        ("node/node.pem", authority.certify(plan.certified_names()).map_err(failure)?),
        ("haproxy/haproxy.cfg", files::haproxy(plan)),
        ("prometheus/prometheus.yml", files::prometheus(plan)),
        ("prometheus/alerts.yml", files::ALERTS.to_owned()),
    ];
    files.extend([TRUSTED, "haproxy/ca.crt", "prometheus/ca.crt"].map(|path| (path, trusted.to_owned())));
    Ok(files)
}

/// Makes a directory that only its owner can read.
fn write(directory: &Path, files: &Files) -> Result<(), Failure> {
    let create = || {
        let directory = path::absolute(directory)?;
        let parent = directory.parent().ok_or(ErrorKind::AlreadyExists)?;
        fs::create_dir_all(parent)?;
        let stage = tempfile::Builder::new()
            .prefix(".ringkv-")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        for (name, text) in files {
            let path = stage.path().join(name);
            DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""))?;
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
        }
        fs::rename(stage.path(), directory)
    };
    let shown = directory.display();
    match directory.symlink_metadata() {
        Ok(_) => Err(failure(format!(
            "{shown} exists, and nothing is overwritten; name a new directory with --to, or use --add or --renew"
        ))),
        Err(_) => create().map_err(|error| failure(format!("cannot write {shown}: {error}"))),
    }
}
