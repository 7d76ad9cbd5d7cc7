//! Whether a CSI volume is published for a pod. A mount point proves nothing: a driver can mount, then time out before the volume is ready.

use std::error::Error;

use tonic::{Code, Status};

/// Upstream's VolumeMountState. It is not checkpointed: after a restart, every volume with a record on disk is uncertain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountState {
    NotMounted,
    /// The volume must be published again before a container uses it, and unpublished before the pod is removed.
    Uncertain,
    Mounted,
}

impl MountState {
    /// The state while NodePublishVolume is in flight. It remains if the call is abandoned.
    pub fn publishing(self) -> Self {
        if self == Self::Mounted { self } else { Self::Uncertain }
    }

    /// The state after NodePublishVolume, from the state before the call.
    pub fn after_publish(self, error: Option<&Status>) -> Self {
        match error {
            None => Self::Mounted,
            Some(status) if is_final(status) => self,
            Some(_) => self.publishing(),
        }
    }
}

/// Whether the driver has given up on the operation (upstream's isFinalError). A status with a source is a transport error.
pub fn is_final(status: &Status) -> bool {
    let transient = [Code::Cancelled, Code::DeadlineExceeded, Code::Unavailable, Code::ResourceExhausted, Code::Aborted];
    status.source().is_none() && !transient.contains(&status.code())
}

#[cfg(test)]
mod tests {
    use super::MountState::{Mounted, NotMounted, Uncertain};
    use super::*;

    #[test]
    fn only_success_resolves_uncertainty() {
        let after = |error: Option<Status>| [NotMounted, Uncertain, Mounted].map(|state| state.after_publish(error.as_ref()));
        assert_eq!(after(None), [Mounted; 3]);
        assert_eq!(after(Some(Status::invalid_argument(""))), [NotMounted, Uncertain, Mounted]);
        assert_eq!(after(Some(Status::deadline_exceeded(""))), [Uncertain, Uncertain, Mounted]);
        assert_eq!(after(Some(Status::from_error(Box::new(std::io::Error::other("reset"))))), [Uncertain, Uncertain, Mounted]);
    }
}
