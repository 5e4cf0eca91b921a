//! The clients of a seed. Their data are several times the memory wherever the settings promise room for that.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::excuses::Excuse;
use super::features::Feature;
use super::plan::Plan;
use super::site::{Form, KeyChange, Site};
use super::tracking::Cache;
use super::{counters, messages, tables};
use crate::checker::Violation;
use crate::model::{Environment, Model, Workload};
use crate::support::rng::SeededRng;

pub(super) const PAGE_BYTES: usize = 8 << 10;
/// So many icons are about twice what a node can keep, with a small limit of the cold values.
const ICONS_PER_NODE: usize = 5000;
const ICON_BYTES: usize = 600;
/// The first icons are written once, and read each time that so many others have been written.
const HOT_ICONS: usize = 40;
const ICONS_PER_READ: usize = 40;
const JOB_BYTES: usize = 8 << 10;
/// A value of this size never moves to the disk.
const SMALL_BYTES: usize = 200;
/// So many of them fill two thirds of a node.
const SMALL_KEYS_PER_NODE: usize = 2500;
/// The keys that are deleted at once. With cold values, they are larger than the working memory.
const DELETED_KEYS: usize = 40;
const DOCUMENTS: usize = 12;
const DOCUMENT_BYTES: usize = 2 << 10;
/// The keys of each bystander.
const BYSTANDER_KEYS: usize = 8;
const TRIALS: usize = 8;
/// A tracking client connects anew after so many writes of its key.
const WRITES_PER_CONNECTION: usize = 12;

/// The workloads that have a model of their own.
const MODELS: [(Feature, Workload); 4] = [
    (Feature::AllCommands, Workload::AllCommands),
    (Feature::Notifications, Workload::Notifications),
    (Feature::Tracking, Workload::Caches),
    (Feature::Indexes, Workload::Searches),
];

/// Clients that run until they are stopped.
pub(super) struct Clients {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

/// One of them.
struct Client {
    site: Arc<Site>,
    rng: SeededRng,
    stop: CancellationToken,
}

impl Plan {
    fn first_pages(self) -> usize {
        match (self.has_room_on_disk(), self.features.evicts()) {
            (true, _) => 240,
            (false, true) => 400,
            (false, false) => 8,
        }
    }

    fn keys_in_all(self, per_node: usize) -> usize {
        per_node * usize::from(self.nodes().max(3)) / 3
    }

    fn first_jobs(self) -> usize {
        if self.has_room_on_disk() || self.has(Feature::EvictsAllKeys) { 320 } else { 8 }
    }

    /// A script needs a hash tag to delete more than fits from a cluster with more nodes than replicas.
    fn keys_to_delete(self) -> Vec<String> {
        names(if self.has(Feature::Scripts) { "{old}:" } else { "old:" }, 0..DELETED_KEYS)
    }

    /// A random form for changes.
    pub(super) fn form(self, rng: &mut SeededRng) -> Form {
        if self.has(Feature::OnlyPipelines) {
            return Form::Pipeline;
        }
        let mut forms = vec![Form::Pipeline];
        if self.has(Feature::Transactions) {
            forms.push(Form::Transaction);
        }
        if self.has(Feature::Scripts) {
            forms.extend([Form::Script, Form::OpenScript]);
        }
        rng.pick(&forms)
    }
}

fn names(prefix: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{prefix}{number}")).collect()
}

fn changes(keys: &[String], bytes: Option<usize>) -> Vec<KeyChange> {
    keys.iter().map(|key| (key.clone(), bytes)).collect()
}

/// Writes the data that the workloads begin with, and has all nodes save them.
pub(super) async fn fill(site: &Site) -> Result<(), Violation> {
    let plan = site.plan;
    if plan.has(Feature::HotKeys) {
        use_hot_keys(site).await?;
    }
    if plan.has(Feature::SmallKeys) {
        let per_node = if plan.has(Feature::MemoryLimit) { SMALL_KEYS_PER_NODE } else { 200 };
        store(site, &names("small:", 0..plan.keys_in_all(per_node)), SMALL_BYTES).await;
    }
    if plan.has(Feature::MassDeletion) {
        store(site, &plan.keys_to_delete(), if plan.has_room_on_disk() { 96 << 10 } else { 1 << 10 }).await;
    }
    if plan.has(Feature::Backlog) {
        store(site, &names("job:", 0..plan.first_jobs()), JOB_BYTES).await;
    }
    if plan.has(Feature::Indexes) {
        site.call(0, "FT.CREATE docs PREFIX 1 doc: SCHEMA title TEXT").await?;
        store(site, &names("doc:", 0..DOCUMENTS), DOCUMENT_BYTES).await;
    }
    if plan.has(Feature::Cache) {
        store(site, &names("page:", 0..plan.first_pages()), PAGE_BYTES).await;
    }
    store(site, &names("lasting:", 0..16), 10).await;
    site.cluster.sleep_ms(300).await;
    if !plan.has(Feature::NoDirectory) {
        let saves: JoinSet<_> = site.cluster.indices().map(|node| save(site, node)).collect();
        assert!(saves.join_all().await.iter().all(|reply| reply == "+OK"), "a healthy node cannot save");
    }
    site.saved_at.store(site.tick(), Ordering::Relaxed);
    Ok(())
}

fn save(site: &Site, node: usize) -> impl Future<Output = String> + use<> {
    let mut client = site.cluster.connect(node);
    async move { client.last_reply(&["SAVE"]).await }
}

async fn store(site: &Site, keys: &[String], bytes: usize) {
    for keys in keys.chunks((128 << 10) / bytes.max(256)) {
        site.write(0, Form::Pipeline, &changes(keys, Some(bytes))).await;
        site.cluster.sleep_ms(10).await;
    }
}

/// Fails if LRU or LFU evicts a key that is read all the time.
async fn use_hot_keys(site: &Site) -> Result<(), Violation> {
    let hot = names("icon:", 0..HOT_ICONS);
    let keeps_read_keys = site.plan.policy().ends_with("-lru") || site.plan.policy().ends_with("-lfu");
    store(site, &hot, ICON_BYTES).await;
    for others in names("icon:", HOT_ICONS..site.plan.keys_in_all(ICONS_PER_NODE)).chunks(ICONS_PER_READ) {
        let mut lost = site.read(0, &hot).await.into_iter().filter(|found| *found == Some(None)).count();
        if keeps_read_keys && lost > 0 {
            // With R = 1, a replica that has missed the write which has saved a key shows it as missing until it is repaired.
            lost = site.read_strictly(&hot).await?.iter().filter(|found| found.is_none()).count();
        }
        if keeps_read_keys && lost > 0 {
            return Err(format!(
                "keys that are in use are evicted:\n{lost} of {HOT_ICONS}, before {} is written",
                others[0]
            ));
        }
        for few in others.chunks(ICONS_PER_READ / 4) {
            store(site, few, ICON_BYTES).await;
        }
    }
    Ok(())
}

/// Checks that a search finds all documents. An index is refreshed all the time, so the nodes fall silent only without it.
pub(super) async fn check_and_drop_index(site: &Site) -> Result<(), Violation> {
    let node = site.members()[0];
    let stored = site.read_strictly(&names("doc:", 0..DOCUMENTS)).await?.into_iter().flatten().count();
    let found = site.call(node, "FT.SEARCH docs * LIMIT 0 0").await;
    let is_excused = |error: &String| error.starts_with("-OOM") && site.excuses.holds_now(Excuse::FullMemory);
    if found != Ok(format!("*1\r\n:{stored}")) && !found.as_ref().is_err_and(is_excused) {
        return Err(format!("a search does not find the documents:\n{found:?} in place of {stored}"));
    }
    site.call(node, "FT.DROPINDEX docs").await.map(drop)
}

/// Makes the models that the plan has.
pub(super) async fn prepare_models(site: &Site) -> Vec<(Feature, Arc<Model>)> {
    let mut models = Vec::new();
    for (feature, workload) in MODELS.into_iter().filter(|&(feature, _)| site.plan.has(feature)) {
        let environment = Environment {
            cluster: Arc::clone(&site.cluster),
            history: Arc::clone(&site.history),
            description: site.plan.features.to_string(),
            // The site judges errors.
            is_healthy: false,
            has_events: site.plan.has(Feature::Events),
            evicts: site.plan.has(Feature::EvictsAllKeys),
        };
        let model = Model::new(environment, workload, &mut site.plan.rng(feature).fork());
        model.prepare().await;
        models.push((feature, model));
    }
    models
}

impl Clients {
    /// Starts two bystanders, which have small keys of their own.
    pub(super) fn bystanders(site: &Arc<Site>) -> Self {
        let mut clients = Self { tasks: JoinSet::new(), stop: CancellationToken::new() };
        for number in 0..2 {
            let client = clients.client(site, SeededRng::new(site.plan.seed ^ number).fork());
            clients.tasks.spawn(client.stand_by(number));
        }
        clients
    }

    /// Starts these and the clients of all workloads.
    pub(super) fn all(site: &Arc<Site>, models: &[(Feature, Arc<Model>)]) -> Self {
        let mut clients = Self::bystanders(site);
        for feature in site.plan.features.iter() {
            let client = clients.client(site, site.plan.rng(feature));
            match feature {
                Feature::Cache => _ = clients.tasks.spawn(client.use_cache()),
                Feature::Backlog => _ = clients.tasks.spawn(client.work_off_backlog()),
                Feature::MassDeletion => _ = clients.tasks.spawn(client.delete_many()),
                Feature::BusyKeys => clients.count(client),
                Feature::Listings => clients.list(client),
                Feature::Invalidations => clients.track(client),
                Feature::Messages => _ = clients.tasks.spawn(messages::run(client.site, client.rng, client.stop)),
                Feature::Tables => _ = clients.tasks.spawn(tables::run(client.site, client.rng, client.stop)),
                _ => {}
            }
        }
        for (feature, model) in models {
            let client = clients.client(site, site.plan.rng(*feature));
            clients.tasks.spawn(client.run_trials(*feature, Arc::clone(model)));
        }
        clients
    }

    /// Starts several clients of the busy counters, each with its own random numbers.
    fn count(&mut self, mut first: Client) {
        for _ in 0..counters::CLIENTS {
            let client = self.client(&first.site, first.rng.fork());
            self.tasks.spawn(client.count());
        }
    }

    /// Starts a client that changes keys, and one that lists them.
    fn list(&mut self, mut writer: Client) {
        let reader = self.client(&writer.site, writer.rng.fork());
        self.tasks.spawn(writer.change_listed_keys());
        self.tasks.spawn(reader.list_keys());
    }

    /// Starts a tracking client for each node.
    fn track(&mut self, mut first: Client) {
        for number in 0..usize::from(first.site.plan.nodes()) {
            let client = self.client(&first.site, first.rng.fork());
            self.tasks.spawn(client.track(number));
        }
    }

    fn client(&self, site: &Arc<Site>, rng: SeededRng) -> Client {
        Client { site: Arc::clone(site), rng, stop: self.stop.clone() }
    }

    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.tasks.join_all().await;
    }
}

impl Client {
    /// Waits for a random time. False if the client has to stop.
    async fn pause(&mut self, millis: Range<u64>) -> bool {
        self.stop.run_until_cancelled(tokio::time::sleep(self.rng.millis(millis))).await.is_some()
    }

    fn any_member(&mut self) -> usize {
        self.site.any_member(&mut self.rng)
    }

    async fn write(&mut self, node: usize, keys: &[String], bytes: Option<usize>) {
        self.site.write(node, self.site.plan.form(&mut self.rng), &changes(keys, bytes)).await;
    }

    async fn stand_by(mut self, number: u64) {
        let keys = names(&format!("bystander:{number}:"), 0..BYSTANDER_KEYS);
        while self.pause(60..240).await {
            let some = &keys[self.rng.index(BYSTANDER_KEYS - 1)..][..2];
            let node = self.any_member();
            self.site.write(node, Form::Pipeline, &changes(some, Some(10))).await;
            self.site.request(node, &[format!("INCR bystander:{number}:count")]).await;
            let node = self.any_member();
            self.site.read(node, some).await;
        }
    }

    /// Reads pages, overwrites some, and adds further ones if the settings make room for them.
    async fn use_cache(mut self) {
        let plan = self.site.plan;
        let mut pages = plan.first_pages();
        while self.pause(20..60).await {
            let node = self.any_member();
            let old = self.rng.index(pages);
            self.site.read(node, &["page:0".to_owned(), format!("page:{old}")]).await;
            let adds = (plan.has_room_on_disk() || plan.features.evicts()) && self.rng.happens(70);
            self.write(node, &[format!("page:{}", if adds { pages } else { old })], Some(PAGE_BYTES)).await;
            pages += usize::from(adds);
        }
    }

    /// Reads and deletes the oldest jobs at one node, as a worker does. Once they are gone, it gets a new one now and then.
    async fn work_off_backlog(mut self) {
        let mut jobs = 0..self.site.plan.first_jobs();
        let mut node = self.any_member();
        while self.pause(30..70).await {
            if jobs.is_empty() {
                self.pause(100..400).await;
                jobs.end += 1;
                self.write(node, &names("job:", jobs.clone()), Some(JOB_BYTES)).await;
            }
            let taken = names("job:", jobs.start..jobs.end.min(jobs.start + 4));
            if self.site.read(node, &taken).await.contains(&None) {
                node = self.any_member();
                continue;
            }
            self.write(node, &taken, None).await;
            jobs.start += taken.len();
        }
    }

    async fn count(mut self) {
        while self.pause(1..8).await {
            let node = self.any_member();
            self.site.counters.count(&self.site, node, &mut self.rng).await;
        }
    }

    async fn change_listed_keys(mut self) {
        while self.pause(40..160).await {
            let node = self.any_member();
            self.site.listings.change(&self.site, node, &mut self.rng).await;
        }
    }

    async fn list_keys(mut self) {
        while self.pause(40..160).await {
            let node = self.any_member();
            self.site.listings.list(&self.site, node, &mut self.rng).await;
        }
    }

    /// Caches a key at the member with this place, and writes it at any.
    async fn track(mut self, place: usize) {
        let site = Arc::clone(&self.site);
        let keys = [format!("tracked:{place}")];
        while self.pause(20..100).await {
            let members = site.members();
            let node = members[place % members.len()];
            let Some(mut cache) = Cache::connect(&site, node, &keys[0], &mut self.rng).await else { continue };
            for _ in 0..WRITES_PER_CONNECTION {
                if !self.pause(50..300).await {
                    return;
                }
                let written_at = Instant::now();
                let writer = self.any_member();
                let bytes = self.rng.happens(85).then_some(10);
                self.write(writer, &keys, bytes).await;
                if cache.refresh(written_at).await.is_none() {
                    break;
                }
            }
        }
    }

    async fn delete_many(mut self) {
        self.pause(0..4000).await;
        let form = match self.site.plan.form(&mut self.rng) {
            Form::Pipeline => Form::OneCommand,
            form => form,
        };
        let node = self.any_member();
        self.site.log(format!("many keys are deleted at {node}, in the form {form:?}"));
        self.site.write(node, form, &changes(&self.site.plan.keys_to_delete(), None)).await;
    }

    async fn run_trials(mut self, feature: Feature, model: Arc<Model>) {
        for trial in 0..TRIALS {
            if !self.pause(50..1200).await {
                return;
            }
            let node = self.any_member();
            model.ask(self.rng.fork(), node, format!("{feature:?}{trial}")).await;
        }
    }
}
