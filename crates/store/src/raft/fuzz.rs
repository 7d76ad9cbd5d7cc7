//! What a fuzzer lets peers do to a member: messages, snapshots, time and restarts in any order. The member may stop with an error, and must never panic.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::member::{Input, Replica};
use super::receiving::Receiver;
use super::recover::{Recovered, recover};
use super::{Answer, Bootstrap, Member, MemberOptions, MessageKind, OutgoingSnapshot, Transport, chunks, message, questions};
use crate::codec;
use crate::disk::sim::SimFiles;
use crate::fuzz::pieces;
use crate::kv::{KvError, Op, PutRequest, Txn};
use crate::options::EngineOptions;
use crate::raft::proposals::NAME_BYTES;
use crate::state::Command;

/// The member, and who leads it.
const OWN: u64 = 1;
const LEADER: u64 = 2;

/// An answer of the leader to a question.
pub fn answer(data: &[u8]) {
    let _ = questions::Question::decode(data);
    let _ = questions::decode_answer(data);
}

/// `data` is a list of events: a byte says of what kind, the rest what it brings. Below 13 it is the type of a message.
pub fn member(data: &[u8]) {
    let files = template().copy();
    let (mut now_ms, mut sent) = (1000, Vec::new());
    let mut replica = match start(&files, now_ms) {
        Ok(replica) => replica,
        Err(error) => panic!("a sound member does not start: {error}"),
    };
    for event in pieces(data) {
        let Some((kind, rest)) = event.split_first() else { continue };
        let mut inputs = Vec::new();
        match kind {
            0..13 => inputs.push(Input::Received([&[1, *kind][..], rest].concat().into())),
            13 => now_ms += 40 * (1 + rest.len() as u64),
            14 => sent.push(Ok(chunks::seal([&[0; 4][..], rest].concat()))),
            15 => {
                let checkpointer = replica.snapshots.checkpointer.clone();
                let receiver = Receiver::new(OWN, replica.shared.clone(), replica.checkpointer.clone(), &checkpointer, engine_options());
                inputs.extend(receiver.unasked(LEADER, &mut std::mem::take(&mut sent).into_iter()).ok().map(Input::SnapshotCame));
            }
            16 => {
                drop(replica);
                match start(&files, now_ms) {
                    Ok(again) => replica = again,
                    Err(_) => return,
                }
            }
            _ => {
                let _ = message::decode(&Bytes::copy_from_slice(rest), OWN);
            }
        }
        if replica.turn(&mut inputs, now_ms).is_err() {
            return;
        }
    }
}

struct Nobody;

impl Transport for Nobody {
    fn send(&self, _: u64, _: Bytes, _: MessageKind) {}

    fn send_snapshot(&self, _: u64, mut snapshot: OutgoingSnapshot) {
        while let Ok(Some(_)) = snapshot.next_chunk() {}
    }

    fn ask(&self, _: u64, _: Bytes) -> Answer {
        Box::pin(async { Err(KvError::NoLeader) })
    }

    fn members_changed(&self, _: &[Member]) {}

    fn connected_for(&self, _: u64) -> Option<Duration> {
        Some(Duration::from_secs(60))
    }
}

fn engine_options() -> EngineOptions {
    EngineOptions { wal_segment_bytes: 4096, checkpoint_wal_bytes: 4096, ..EngineOptions::default() }
}

fn start(files: &SimFiles, now_ms: u64) -> Result<Replica, KvError> {
    let member = |id| Member { id, peer_urls: vec![format!("http://{id}")], ..Member::default() };
    let bootstrap = Bootstrap::New([OWN, LEADER, 3].map(member).to_vec());
    let options = MemberOptions { seed: Some(now_ms), ..MemberOptions::new(7, OWN, bootstrap) };
    let files = Arc::new(files.clone());
    recover(files.clone(), files, &engine_options(), options, Arc::new(Nobody), now_ms).map(|Recovered { replica, .. }| replica)
}

/// The disk of a member that follows and has two puts, one of them committed.
fn template() -> &'static SimFiles {
    static TEMPLATE: OnceLock<SimFiles> = OnceLock::new();
    TEMPLATE.get_or_init(|| {
        let files = SimFiles::new();
        let mut replica = start(&files, 0).expect("an empty disk becomes a member");
        replica.turn(&mut vec![Input::Received(append())], 10).expect("an honest leader does no harm");
        assert_eq!(replica.core.last_index(), 5, "the message fits");
        drop(replica);
        files
    })
}

/// What an honest leader says first.
fn append() -> Bytes {
    let put = Op::Put(PutRequest::new("k", "v"));
    let mut data = vec![0; NAME_BYTES];
    data.extend(codec::encode(&Command::Txn(Txn { success: vec![put], ..Txn::default() })));
    let entry = |index| Entry { index, term: 2, data: data.clone().into(), ..Entry::default() };
    let mut message = Message { from: LEADER, to: OWN, term: 2, log_term: 1, index: 3, commit: 4, commit_term: 2, ..Message::default() };
    message.set_msg_type(MessageType::MsgAppend);
    message.entries = vec![entry(4), entry(5)].into();
    message::encode(&message).expect("appends travel")
}
