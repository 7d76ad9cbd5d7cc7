//! What a member looks after as time passes and Raft changes: ticks, timeouts, reads under way.

use super::Role;
use super::member::Replica;
use super::reads::{LeaseAsk, Read};
use crate::checkpoint::View;
use crate::kv::KvError;

impl Replica {
    pub(super) fn tick(&mut self) -> Result<(), KvError> {
        // A late turn does not make several ticks: nothing could have been heard in between.
        let heartbeat = self.heartbeat_ms();
        self.next_tick_ms = (self.next_tick_ms + heartbeat).max(self.now_ms + heartbeat / 2);
        self.core.tick()?;
        self.expire();
        self.shared_status.set_successor(self.successor());
        self.snapshots.give_up(|id| self.transport.connected_for(id).is_some());
        if self.snapshots.tidy(self.now_ms) {
            self.core.log().withdraw();
        }
        self.propose_unsent()?;
        self.repeat_reads(2 * heartbeat)?;
        self.end_leases()
    }

    /// Tells those who have waited too long.
    pub(super) fn expire(&mut self) {
        let limit_ms = self.now_ms.saturating_sub(self.request_timeout_ms());
        if self.now_ms > limit_ms && limit_ms > 0 {
            for pending in self.proposals.take_older(limit_ms) {
                let error = self.timeout(pending.since_ms);
                self.fail(pending, error);
            }
            for read in self.reads.take_older(limit_ms) {
                read.fail(self.timeout(limit_ms));
            }
        }
        // Proposals that the new leader has not committed by now were most likely lost with the previous one.
        let is_settled = self.seen.0 != 0 && self.now_ms >= self.leader_found_ms.saturating_add(self.election_timeout_ms());
        if let Some(lost_ms) = self.leader_lost_ms.filter(|_| is_settled) {
            for pending in self.proposals.take_older(lost_ms) {
                self.fail(pending, KvError::TimeoutLeaderFailed);
            }
        }
        if let Some(transfer) = self.transfer.take_if(|transfer| self.now_ms >= transfer.until_ms) {
            self.core.abort_transfer();
            let _ = transfer.reply.send(Err(KvError::TransferTimeout));
        }
    }

    /// Notices what has changed in Raft; returns whether something was done about it.
    pub(super) fn observe(&mut self) -> Result<bool, KvError> {
        let now = (self.core.leader(), self.core.role(), self.core.leads_for_sure());
        let before = std::mem::replace(&mut self.seen, now);
        if now == before {
            return Ok(false);
        }
        if now.0 != before.0 {
            if before.0 != 0 {
                self.leader_lost_ms = Some(self.now_ms);
            }
            if now.0 != 0 {
                self.leader_changes += 1;
                self.leader_found_ms = self.now_ms;
            }
            tracing::info!(leader = format_args!("{:x}", now.0), term = self.core.term(), "the leader of the cluster changed");
        }
        if let Some(transfer) = self.transfer.take_if(|transfer| now.0 == transfer.to || (now.0 != 0 && now.1 != Role::Leader)) {
            let _ = transfer.reply.send(if now.0 == transfer.to { Ok(()) } else { Err(KvError::TransferTimeout) });
        }
        match (before.1 == Role::Leader, now.1 == Role::Leader) {
            (false, true) => {
                self.lead.begin(self.now_ms);
            }
            (true, false) => {
                self.shared.state.write().leases.demote();
                self.reads.take_leases().into_iter().for_each(|read| read.fail(KvError::NotLeader));
                self.proposals.fail_renewals();
            }
            _ => {}
        }
        if now.2 && !before.2 {
            // What was recorded of them in earlier terms is applied.
            self.take_over_leases();
        }
        self.propose_unsent()?;
        self.repeat_reads(0)?;
        Ok(true)
    }

    /// The voter that is closest behind and reachable; 0: none.
    pub(super) fn successor(&self) -> u64 {
        if self.core.role() != Role::Leader {
            return 0;
        }
        let state = self.shared.state.read();
        let others = state.cluster.members.values().filter(|member| !member.is_learner && member.id != self.options.member_id);
        let reachable = others.filter(|member| self.transport.connected_for(member.id).is_some());
        reachable.max_by_key(|member| self.core.matched(member.id)).map_or(0, |member| member.id)
    }

    /// Whether a view of the checkpoint is needed, to be sent to another member; asked for once.
    pub fn wants_view(&mut self) -> bool {
        self.snapshots.take_request()
    }

    pub fn view_made(&mut self, view: Result<View, KvError>) {
        if let Some(snapshot) = self.snapshots.made(view, self.now_ms) {
            self.core.log().offer(snapshot);
        }
    }

    fn can_ask(&self) -> bool {
        match self.core.role() {
            // Raft drops the question of a leader that has committed nothing yet.
            Role::Leader => self.core.leads_for_sure(),
            _ => self.core.leader() != 0,
        }
    }

    pub(super) fn ask_reads(&mut self) -> Result<(), KvError> {
        if let Some(asked_ms) = self.lead.asked_ms(self.now_ms)
            && self.core.leads_for_sure()
        {
            self.reads.confirm_waiting(asked_ms, self.core.committed());
        }
        while self.can_ask()
            && let Some(context) = self.reads.ask(self.now_ms)
        {
            self.core.read(context)?;
        }
        self.work()
    }

    fn repeat_reads(&mut self, after_ms: u64) -> Result<(), KvError> {
        if self.can_ask() {
            for context in self.reads.ask_again(self.now_ms.saturating_sub(after_ms), self.now_ms) {
                self.core.read(context)?;
            }
        }
        Ok(())
    }

    /// Answers what is confirmed and applied; returns whether that gave new work.
    pub(super) fn answer_reads(&mut self) -> Result<bool, KvError> {
        let mut worked = false;
        // A renewal may have to be written.
        let fresh_ms = if self.stalled.is_some() { u64::MAX } else { self.now_ms.saturating_sub(self.election_timeout_ms()) };
        for read in self.reads.take_ready(self.applied, fresh_ms) {
            match read {
                Read::Barrier(reply) => drop(reply.send(Ok(()))),
                Read::Lease(_, reply) if self.core.role() != Role::Leader => drop(reply.send(Err(KvError::NotLeader))),
                Read::Lease(LeaseAsk::Status(id), reply) => drop(reply.send(self.shared.state.read().leases.status(id, self.now_ms))),
                Read::Lease(LeaseAsk::Renew(id), reply) => worked |= self.renew(id, reply)?,
            }
        }
        Ok(worked)
    }
}
