//! What a member does with committed entries: commands go to the state machine in batches, changes of the members to Raft and the members' section, and
//! whoever waits for one is answered.

use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};
use tokio::sync::oneshot;

use super::cluster::decode_changes;
use super::member::Replica;
use super::proposals::{Owner, Pending, split_name};
use super::records::conf_from_raft;
use crate::codec;
use crate::commit::{self, APPLY_BUDGET};
use crate::kv::KvError;
use crate::planted::planted;
use crate::reply::Reply;
use crate::state::Command;

impl Replica {
    pub(super) fn apply(&mut self, entries: Vec<Entry>) -> Result<(), KvError> {
        let mut batch = Vec::new();
        let mut owners = Vec::new();
        for entry in entries {
            if planted!(AppliedBeforeQuorum) && entry.index <= self.applied {
                continue;
            }
            self.uncheckpointed_bytes += entry.data.len() as u64;
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.apply_batch(&mut batch, &mut owners)?;
                self.apply_change(&entry)?;
                continue;
            }
            let (command, owner) = self.command(&entry)?;
            batch.push((entry.index, entry.term, command));
            owners.push(owner);
            if batch.len() >= APPLY_BUDGET {
                self.apply_batch(&mut batch, &mut owners)?;
            }
        }
        self.apply_batch(&mut batch, &mut owners)?;
        if self.uncheckpointed_bytes >= self.checkpoint_bytes {
            self.uncheckpointed_bytes = 0;
            self.checkpointer.order_checkpoint();
        }
        Ok(())
    }

    /// The command of an entry, none in a new leader's first, and who waits for it.
    fn command(&mut self, entry: &Entry) -> Result<(Option<Command>, Owner), KvError> {
        if entry.data.is_empty() {
            return Ok((None, Owner::Nobody));
        }
        let (name, encoded) = split_name(&entry.data)?;
        match self.proposals.take_named(name) {
            Some(Pending { command: Some(command), owner, .. }) => Ok((Some(command), owner)),
            other => {
                let command = codec::decode(encoded)
                    .map_err(|error| KvError::Corrupt(format!("entry {} of the log cannot be understood: {error}", entry.index)))?;
                Ok((Some(command), other.map_or(Owner::Nobody, |pending| pending.owner)))
            }
        }
    }

    fn apply_batch(&mut self, batch: &mut Vec<(u64, u64, Option<Command>)>, owners: &mut Vec<Owner>) -> Result<(), KvError> {
        let Some((first, ..)) = batch.first() else { return Ok(()) };
        let before = first - 1;
        let does =
            |deed: fn(&Command) -> bool| batch.iter().any(|(_, _, command)| command.as_ref().is_some_and(|command| deed(plain(command))));
        let compacts = does(|command| matches!(command, Command::Compact(_)));
        let moves = does(|command| matches!(command, Command::Member(_)));
        let (answers, news, unread) = commit::apply_entries(&self.shared, batch, self.now_ms);
        self.applied = before + answers.len() as u64;
        let mut answers = answers.into_iter();
        for owner in owners.drain(..) {
            // What is not applied here is elsewhere: nobody can say that it failed.
            owner.answer(answers.next().unwrap_or(Err(KvError::Stopped)));
        }
        news.publish();
        if compacts {
            self.checkpointer.order_sweep();
        }
        if moves {
            self.members_changed()?;
        }
        // To go on without what the others have done would be another store than theirs.
        unread.map_or(Ok(()), |error| {
            Err(KvError::Corrupt(format!(
                "entry {} of the log cannot be applied, since what it depends on cannot be read here: {error}. The other \
                 members have it. If this disk is sound start this member again; else remove it from the cluster ('etcdctl \
                 member remove'), add it as a new one ('etcdctl member add') and start that with an empty data directory",
                self.applied + 1
            )))
        })
    }

    fn apply_change(&mut self, entry: &Entry) -> Result<(), KvError> {
        let unclear = |error: String| KvError::Corrupt(format!("entry {} of the log cannot be understood: {error}", entry.index));
        let mut change = ConfChangeV2::default();
        change.merge_from_bytes(&entry.data).map_err(|error| unclear(error.to_string()))?;
        // Whoever reads without asking must ask from here on; the end of the turn looks again.
        self.shared_status.set_alone(false);
        self.lead.forget();
        let mut state = self.shared.state.write();
        state.applied_index = entry.index;
        state.cluster.term = entry.term;
        self.applied = entry.index;
        if change.context.is_empty() {
            // A joint configuration is left.
            let conf = self.core.apply_change(&change)?;
            state.cluster.conf = conf_from_raft(&conf);
            return Ok(());
        }
        let (name, changes) = split_name(&change.context)?;
        let changes = decode_changes(changes).map_err(|error| unclear(error.to_string()))?;
        let result = state.cluster.change(&changes);
        if result.is_ok() {
            let conf = self.core.apply_change(&change)?;
            state.cluster.conf = conf_from_raft(&conf);
        }
        drop(state);
        let owner = self.proposals.take_named(name).map_or(Owner::Nobody, |pending| pending.owner);
        owner.answer(result.clone().map(|()| Reply::Done));
        if result.is_ok() {
            tracing::info!(?changes, "the members of the cluster changed");
            self.members_changed()?;
        }
        Ok(())
    }

    pub(super) fn members_changed(&mut self) -> Result<(), KvError> {
        let (members, removed) = {
            let state = self.shared.state.read();
            (state.cluster.list(), state.cluster.removed.contains(&self.options.member_id))
        };
        self.transport.members_changed(&members);
        if removed && self.leaving_ms.is_none() {
            self.leaving_ms = Some(self.now_ms.saturating_add(self.election_timeout_ms()));
            if let successor @ 1.. = self.successor() {
                // The others need not wait for an election. Nobody minds where it fails.
                self.start_transfer(successor, oneshot::channel().0)?;
            }
        }
        Ok(())
    }
}

/// What is to be done, whoever wants it.
fn plain(command: &Command) -> &Command {
    if let Command::As(_, command) = command { plain(command) } else { command }
}
