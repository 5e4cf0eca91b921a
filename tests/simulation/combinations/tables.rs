//! An administrator at each node changes one user, and loads libraries under the same names. The changes have one history.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::excuses::{DISTURBED_WAIT_MAX, Grievance};
use super::site::Site;
use crate::support::rng::SeededRng;

/// What the administrators have been told.
struct Tables {
    site: Arc<Site>,
    /// The key patterns that the user has been granted.
    granted: Mutex<Vec<String>>,
    /// The hashes of the passwords that it has lost.
    revoked: Mutex<Vec<String>>,
    /// What the function of each library returns, by the number in its name.
    loaded: Mutex<BTreeMap<usize, String>>,
    next_library: AtomicUsize,
}

/// Makes changes until `stop`, and then checks all members.
pub(super) async fn run(site: Arc<Site>, mut rng: SeededRng, stop: CancellationToken) {
    let tables = Arc::new(Tables {
        site,
        granted: Mutex::default(),
        revoked: Mutex::default(),
        loaded: Mutex::default(),
        next_library: 0.into(),
    });
    let mut administrators = JoinSet::new();
    for place in 0..usize::from(tables.site.plan.nodes()) {
        administrators.spawn(Arc::clone(&tables).administer(place, rng.fork(), stop.clone()));
    }
    administrators.join_all().await;
    sleep(DISTURBED_WAIT_MAX).await;
    for node in tables.site.members() {
        tables.check_user(node).await;
        tables.check_libraries(node).await;
    }
}

impl Tables {
    async fn administer(self: Arc<Self>, place: usize, mut rng: SeededRng, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(rng.millis(10..400))).await.is_some() {
            let members = self.site.members();
            let node = members[place % members.len()];
            match rng.index(4) {
                0 => self.grant(node).await,
                1 => self.add_and_revoke_password(node).await,
                2 => self.load(node).await,
                _ => self.check_user(self.site.any_member(&mut rng)).await,
            }
        }
    }

    /// The reply to a command. An error needs an excuse.
    async fn call(&self, node: usize, command: &str) -> Option<String> {
        // A real node has closed its port by then.
        if self.site.cluster.is_stopping(node) {
            return None;
        }
        let began = Instant::now();
        let reply = self.site.call(node, command).await;
        let first_line = |text: &str| format!("{:.60}", text.lines().next().unwrap_or_default());
        let outcome = first_line(reply.as_ref().unwrap_or_else(|error| error));
        self.site.log(format!("{} at {node}: {outcome}", first_line(command)));
        if let Err(error) = &reply
            && !error.ends_with("already exists")
        {
            self.site.complain(node, began, command.to_owned(), Grievance::Error(Some(error.clone())));
        }
        reply.ok()
    }

    async fn grant(&self, node: usize) {
        let pattern = format!("~{}:", self.site.tick());
        if self.call(node, &format!("ACL SETUSER shared {pattern}")).await.is_some() {
            self.granted.lock().unwrap().push(pattern);
        }
    }

    async fn add_and_revoke_password(&self, node: usize) {
        let hash = format!("{:a<64}", self.site.tick());
        if self.call(node, &format!("ACL SETUSER shared #{hash}")).await.is_some()
            && self.call(node, &format!("ACL SETUSER shared !{hash}")).await.is_some()
        {
            self.revoked.lock().unwrap().push(hash);
        }
    }

    /// Loads the first library for which nobody has had a reply. Others may try the same name at the same time.
    async fn load(&self, node: usize) {
        let number = self.next_library.load(Ordering::Relaxed);
        let content = self.site.tick().to_string();
        let source =
            format!("#!lua name=l{number}\nredis.register_function('f{number}', function() return '={content}=' end)");
        let reply = self.call(node, &format!("FUNCTION LOAD \"{source}\"")).await;
        self.next_library.fetch_max(number + 1, Ordering::Relaxed);
        if reply.is_some()
            && let Some(other) = self.loaded.lock().unwrap().insert(number, content.clone())
        {
            self.site.fail(format!("two loads of one library succeed:\nl{number} with {other} and {content}"));
        }
    }

    /// Checks that a node has all changes that were acknowledged before, unless it has been out of reach of late.
    async fn check_user(&self, node: usize) {
        let granted = self.granted.lock().unwrap().clone();
        let revoked = self.revoked.lock().unwrap().clone();
        let began = Instant::now();
        let Some(user) = self.call(node, "ACL GETUSER shared").await else { return };
        let lost = granted.iter().find(|pattern| !user.contains(*pattern));
        if let Some(rule) = lost.or_else(|| revoked.iter().find(|hash| user.contains(*hash))) {
            self.site.complain(node, began - DISTURBED_WAIT_MAX, rule.clone(), Grievance::MissingChange);
        }
    }

    async fn check_libraries(&self, node: usize) {
        let loaded = self.loaded.lock().unwrap().clone();
        let began = Instant::now();
        let Some(libraries) = self.call(node, "FUNCTION LIST WITHCODE").await else { return };
        if let Some((number, _)) = loaded.iter().find(|(_, content)| !libraries.contains(&format!("={content}="))) {
            self.site.complain(node, began, format!("l{number}"), Grievance::MissingChange);
        }
    }
}
