//! Reads past records that ringkv cannot keep, and names them.

use super::input::Input;
use super::{RdbError, Unsupported};

/// Skips what a module has written, and returns the id of its type.
pub(super) fn module(input: &mut Input<'_>) -> Result<u64, RdbError> {
    let id = input.length()?;
    module_fields(input)?;
    Ok(id)
}

/// Each field has a tag: end, signed, unsigned, float, double or string.
pub(super) fn module_fields(input: &mut Input<'_>) -> Result<(), RdbError> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.skip_lengths(1)?,
            3 => drop(input.bytes(4)?),
            4 => drop(input.bytes(8)?),
            5 => drop(input.string()?),
            _ => return Err(RdbError::Invalid("module data")),
        }
    }
}

pub(super) fn key_metadata(input: &mut Input<'_>) -> Result<Unsupported, RdbError> {
    for _ in 0..input.length()? {
        let _class = input.array::<4>()?;
        module_fields(input)?;
    }
    Ok(Unsupported::KeyMetadata)
}

pub(super) fn array(input: &mut Input<'_>) -> Result<Unsupported, RdbError> {
    let (count, has_insert_index) = (input.length()?, input.length()? == 1);
    input.skip_lengths(has_insert_index.into())?;
    for _ in 0..count {
        let _index = input.length()?;
        // The tags are: string, integer, double and short string.
        match input.length()? {
            0 | 3 => input.string()?,
            1 | 2 => input.bytes(8)?,
            _ => return Err(RdbError::Invalid("array")),
        };
    }
    Ok(Unsupported::Array)
}

pub(super) fn cron_job(input: &mut Input<'_>) -> Result<Unsupported, RdbError> {
    let (_script, _start, _interval) = (input.string()?, input.time()?, input.time()?);
    for _keys_then_arguments in 0..2 {
        for _ in 0..input.length()? {
            input.string()?;
        }
    }
    Ok(Unsupported::CronJob)
}

pub(super) fn slot_migration(input: &mut Input<'_>) -> Result<Unsupported, RdbError> {
    let _name = input.string()?;
    for _range in 0..input.length()? {
        input.skip_lengths(2)?;
    }
    Ok(Unsupported::SlotMigration)
}

/// Skips the end of a stream of Redis 8.6 or later; `None` if no producer has left a record there.
pub(super) fn idempotency_records(input: &mut Input<'_>) -> Result<Option<Unsupported>, RdbError> {
    let (_duration, _capacity) = (input.length()?, input.length()?);
    let mut found = None;
    for _ in 0..input.length()? {
        let _producer = input.string()?;
        for _ in 0..input.length()? {
            input.string()?;
            input.skip_lengths(2)?;
            found = Some(Unsupported::IdempotencyRecords);
        }
    }
    let (_added, _duplicates) = (input.length()?, input.length()?);
    Ok(found)
}
