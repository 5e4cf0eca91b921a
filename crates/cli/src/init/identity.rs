//! What applications, balancers and monitors know a cluster by: its authority and its passwords. A standby shares them.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use ring::rand::{SystemRandom, generate};
use ringkv_base::config::ClusterConfig;

use super::certificates::Authority;
use super::plan::Plan;
use crate::Failure;
use crate::output::failure;

// The files in the directory of a first run.
pub(super) const PLAN: &str = "init.json";
pub(super) const AUTHORITY_KEY: &str = "ca.key";
pub(super) const CLUSTER: &str = "node/cluster.toml";
pub(super) const TRUSTED: &str = "node/ca.crt";
pub(super) const URL: &str = "application/url";

pub(super) struct Identity {
    pub(super) authority: Authority,
    pub(super) authority_name: String,
    /// The certificate of the authority.
    pub(super) certificate: String,
    pub(super) passwords: Passwords,
}

pub(super) struct Passwords {
    pub(super) admin: String,
    pub(super) app: String,
    pub(super) balancer: String,
    pub(super) monitor: String,
}

impl Identity {
    pub(super) fn new() -> Result<Self, Failure> {
        let authority_name = format!("ringkv authority {}", &random_text()?[..8]);
        let authority = Authority::new(&authority_name, None).map_err(failure)?;
        let passwords =
            Passwords { admin: random_text()?, app: random_text()?, balancer: random_text()?, monitor: random_text()? };
        Ok(Self { certificate: authority.certificate().map_err(failure)?, authority, authority_name, passwords })
    }

    /// Reads the identity of the cluster for which `ringkv init` has written this directory.
    pub(super) fn of_cluster(directory: &Path) -> Result<Self, Failure> {
        let [plan, key, cluster, url] = [PLAN, AUTHORITY_KEY, CLUSTER, URL].map(|name| directory.join(name));
        let Plan { authority: authority_name, balancer_password: balancer, monitor_password: monitor, .. } =
            serde_json::from_str(&read(&plan)?).map_err(|error| unreadable(&plan, error))?;
        let authority = Authority::new(&authority_name, Some(&read(&key)?)).map_err(|error| unreadable(&key, error))?;
        let admin = ClusterConfig::parse(&read(&cluster)?, CLUSTER)?.server.requirepass;
        let admin = admin.ok_or_else(|| unreadable(&cluster, "it has no requirepass"))?.reveal().to_owned();
        let app = read(&url)?.strip_prefix("rediss://app:").and_then(|rest| Some(rest.rsplit_once('@')?.0.to_owned()));
        let app = app.ok_or_else(|| unreadable(&url, "it has no password of the user app"))?;
        let passwords = Passwords { admin, app, balancer, monitor };
        Ok(Self { authority, authority_name, certificate: read(&directory.join(TRUSTED))?, passwords })
    }
}

pub(super) fn random_text() -> Result<String, Failure> {
    let bytes = generate(&SystemRandom::new()).map_err(|_| failure("the system gives no random bytes"))?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes.expose())))
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| unreadable(path, error))
}

pub(super) fn unreadable(path: &Path, reason: impl Display) -> Failure {
    failure(format!("cannot read {}: {reason}; name the directory that `ringkv init` has written", path.display()))
}
