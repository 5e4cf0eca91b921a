//! Where this node and the other members are, for clusters whose nodes move.
//!
//! A member that finds another address in its directory than it has now has *moved*. It announces that to the others
//! (`announce.rs`), each of which replies with all addresses that it knows. So one reachable node is enough for a member
//! to find all that have found that node before it.
//!
//! An announcement is believed on the terms of a handshake. Where a handshake needs a dialback, which would go to the
//! former address, it has to be signed with the key that the member has shown while it was still there.

pub mod announce;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair};
use ringkv_base::clock::latest_possible;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::topology::{AddressBook, AddressFile, ClusterId, MemberAddress, MemberKey};
use ringkv_peer::{Announcement, HandshakeError, SignedAnnouncement};

use crate::replica::Replica;

/// Where this process listens, and where others reach it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnAddress {
    /// What it has bound.
    pub bound: String,
    /// Where it is reached. `None` for a single node that binds all addresses of its machine: the first join tells.
    pub announced: Option<String>,
    /// [`AddressFile::is_announced`].
    pub is_announced: bool,
    /// Where it is reached with TLS.
    pub tls_address: Option<String>,
}

/// Whose announcements are believed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trust {
    /// Those of all who know the secret, as they could make a handshake, too.
    Secret,
    /// Only those that are signed with the key of the member's directory.
    Signature,
}

/// The addresses of the members, as far as they have told them.
pub struct Addresses {
    replica: Arc<Replica>,
    /// Set when the node listens. A node in a simulation has no address.
    own: OnceLock<Own>,
    /// Locked while the topology is made to follow it.
    book: Mutex<AddressBook>,
}

struct Own {
    address: OwnAddress,
    private_key: MemberKey,
    keys: Ed25519KeyPair,
}

impl Addresses {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, own: OnceLock::new(), book: Mutex::default() }
    }

    /// Sets this node's address, and goes on from what its directory has `saved`. Without that, `former` is where the
    /// cluster has known it, if its directory says so. To be called once, before any link is made.
    pub fn start(&self, address: OwnAddress, saved: Option<AddressFile>, former: Option<&str>) {
        let private_key = saved.as_ref().map_or_else(new_private_key, |saved| saved.private_key);
        let own = self.own.get_or_init(|| Own { address, private_key, keys: key_pair(&private_key) });
        let (mut book, here) = (saved.map(|saved| saved.members).unwrap_or_default(), self.replica.number);
        if let Some(announced) = &own.address.announced {
            let former = book.get(here).map(|known| known.address.as_str()).or(former);
            let former = former.filter(|former| former != announced);
            if let Some(former) = former {
                tracing::info!(from = former, to = announced, "this node has moved, and tells the other members");
            }
            let has_moved = former.is_some();
            let statement = self.statement(own, announced.clone(), own.address.tls_address.clone());
            book.set_own(here, &MemberAddress { has_moved, ..statement });
        }
        *self.book.lock() = book;
        self.update_topology();
    }

    /// Where `member` is reached, with TLS or without, if it has moved.
    pub(crate) fn moved_to(&self, member: NodeNumber, uses_tls: bool) -> Option<String> {
        self.book.lock().moved(member).map(|moved| moved.address(uses_tls).to_owned())
    }

    /// All that this node knows.
    pub(crate) fn book(&self) -> AddressBook {
        self.book.lock().clone()
    }

    /// Serves the announcement of another node. Returns the reply, and the members that are now known to be elsewhere.
    /// While the password changes, the request may have the `pending` secret, and the reply then has it, too.
    ///
    /// # Errors
    /// Why it is not believed. Nothing has changed then.
    pub fn serve(
        &self,
        request: SignedAnnouncement<'_>,
        cluster_id: Option<ClusterId>,
        trust: Trust,
        pending: Option<&[u8]>,
    ) -> Result<(Vec<u8>, Vec<NodeNumber>), HandshakeError> {
        let secret = pending.filter(|pending| request.open(pending).is_ok()).unwrap_or(self.secret());
        let (theirs, known) = (request.open(secret)?, self.announcement(cluster_id, self.book()));
        if !known.is_of_same_cluster(&theirs) {
            return Err(HandshakeError::Announcement("it is of another cluster"));
        }
        let [(sender, statement)] = theirs.members.iter().collect::<Vec<_>>()[..] else {
            return Err(HandshakeError::Announcement("a member speaks for itself alone"));
        };
        if !self.is_possible(sender, statement) {
            return Err(HandshakeError::Announcement("its member is unknown here, or its address or clock is wrong"));
        }
        let is_signed = || known.members.get(sender).is_some_and(|known| request.is_signed_by(&known.key));
        if trust == Trust::Signature && !is_signed() {
            return Err(HandshakeError::Announcement("it is not signed with the key of the member's directory"));
        }
        let moved = self.learn(&theirs.members);
        Ok((Announcement { members: self.book(), ..known }.to_reply(secret), moved))
    }

    /// Takes over what a node of this cluster knows. Returns the other members that are now known to be elsewhere.
    fn learn(&self, heard: &AddressBook) -> Vec<NodeNumber> {
        let (mut book, mut moved) = (self.book.lock(), Vec::new());
        for (member, statement) in heard.iter().filter(|(member, statement)| self.is_possible(*member, statement)) {
            let before = book.get(member).cloned();
            book.merge(member, statement);
            if member == self.replica.number {
                // All that others can tell a process about itself is that its member has been elsewhere.
                before.inspect(|own| book.set_own(member, own));
            } else if let Some(now) = book.moved(member)
                && before.is_none_or(|before| !before.has_moved || before.is_elsewhere(now))
            {
                tracing::info!(peer = now.name, address = now.address, "a member has moved");
                moved.push(member);
            }
        }
        self.replica.topology.follow_moves(&book);
        moved
    }

    /// Gives the topology in force the addresses of the members that have moved, and forgets those that have left.
    pub(super) fn update_topology(&self) {
        let (mut book, topology) = (self.book.lock(), &*self.replica.topology);
        book.retain(|member| topology.member(member).is_some() || member.as_usize() >= topology.number_limit());
        topology.follow_moves(&book);
    }

    /// Brings this process's own statement up to date: its incarnation may have been raised. `joined_at` are its
    /// addresses in the epoch, which count if it has not known its own.
    fn renew(&self, joined_at: (&str, Option<&str>)) {
        let Some(own) = self.own.get() else { return };
        let statement = match &own.address.announced {
            Some(announced) => self.statement(own, announced.clone(), own.address.tls_address.clone()),
            None => self.statement(own, joined_at.0.to_owned(), joined_at.1.map(str::to_owned)),
        };
        self.book.lock().set_own(self.replica.number, &statement);
    }

    /// This node's announcement, as a request.
    fn request(&self, cluster_id: Option<ClusterId>, secret: &[u8]) -> Option<Vec<u8>> {
        let mut members = self.book();
        members.retain(|member| member == self.replica.number);
        Some(self.announcement(cluster_id, members).to_request(secret, &self.own.get()?.keys))
    }

    /// What the node's directory has to hold.
    fn file(&self) -> Option<AddressFile> {
        let Own { address: OwnAddress { bound, is_announced, .. }, private_key, .. } = self.own.get()?;
        Some(AddressFile {
            node: self.replica.number,
            bound: bound.clone(),
            is_announced: *is_announced,
            private_key: *private_key,
            members: self.book(),
        })
    }

    fn statement(&self, own: &Own, address: String, tls_address: Option<String>) -> MemberAddress {
        MemberAddress {
            name: self.replica.topology.name(self.replica.number).to_owned(),
            incarnation: self.replica.incarnation().get(),
            address,
            tls_address,
            has_moved: false,
            key: own.keys.public_key().as_ref().try_into().expect("a public key has 32 bytes"),
        }
    }

    fn announcement(&self, cluster_id: Option<ClusterId>, members: AddressBook) -> Announcement {
        Announcement {
            cluster: self.replica.config.name.clone(),
            fingerprint: self.replica.topology.initial().ring.fingerprint().0,
            cluster_id: cluster_id.map(ClusterId::get),
            members,
        }
    }

    /// Whether `statement` can be that of `member`. One from the far future would outrank all its later ones.
    fn is_possible(&self, member: NodeNumber, statement: &MemberAddress) -> bool {
        self.replica.topology.member(member).is_some_and(|member| member.node.id.as_str() == statement.name)
            && statement.is_valid()
            && UnixMs(statement.incarnation) <= latest_possible(self.replica.wall.now())
    }

    fn secret(&self) -> &[u8] {
        self.replica.config.secret.as_ref().map_or(&[], |secret| secret.reveal().as_bytes())
    }
}

fn key_pair(private_key: &MemberKey) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(private_key).expect("any 32 bytes are a key")
}

fn new_private_key() -> MemberKey {
    let mut key = MemberKey::default();
    SystemRandom::new().fill(&mut key).expect("the system has random numbers");
    key
}
