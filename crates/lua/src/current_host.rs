//! How the functions of a VM reach the host of the run in progress.

use ringkv_base::codec::Protocol;
use scoped_tls_hkt::{ReborrowMut, scoped_thread_local};

use super::{CommandHost, Stop};

scoped_thread_local!(pub(super) static mut HOST: for<'a> CurrentHost<'a>);

/// The host of the run in progress on this thread. Functions of the VM outlive the run and cannot hold a reference to it.
pub(super) struct CurrentHost<'a>(pub(super) &'a mut (dyn CommandHost + 'a));

impl<'short, 'long: 'short> ReborrowMut<'short> for CurrentHost<'long> {
    type Result = CurrentHost<'short>;
    fn reborrow_mut(&'short mut self) -> Self::Result {
        CurrentHost(&mut *self.0)
    }
}

impl CurrentHost<'_> {
    pub(super) fn call(self, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), Stop> {
        self.0.call(args, protocol, out)
    }

    pub(super) fn may_call(self, args: &[&[u8]]) -> Option<bool> {
        self.0.may_call(args)
    }
}
