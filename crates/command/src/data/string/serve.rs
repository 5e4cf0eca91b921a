//! Serves LCS and BITFIELD, whose arguments are checked before their keys are read.

use smallvec::SmallVec;

use crate::catalog::spec::{CommandSpec, Flags};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

use super::{bitfield, lcs};

impl Context<'_> {
    /// BITFIELD and `BITFIELD_RO`. A BITFIELD that only reads is a query, and needs no write quorum.
    pub(crate) fn bitfield(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        let operations = bitfield::parse_operations(self.request.args().skip(2))?;
        match bitfield::read_only_fields(&operations) {
            Some(_) => {
                let args: SmallVec<[&[u8]; 8]> = self.request.args().collect();
                Ok(self.query(spec, self.slot, &args, &[1]))
            }
            None if spec.flags.contains(Flags::WRITE) => self.update(spec).expect("BITFIELD has a handler"),
            None => Err(CommandError::BitfieldReadOnly),
        }
    }

    /// LCS. A bad option is reported before a key of another type.
    pub(crate) fn lcs(&mut self, spec: &CommandSpec) -> Result<Flow, CommandError> {
        lcs::parse_options(self.request.args().skip(3))?;
        self.update(spec).expect("LCS has a handler")
    }
}
